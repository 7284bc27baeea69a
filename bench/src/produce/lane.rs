//! One connection of a producer: sends ready batches, handles responses, and reconnects after failures.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_runtime::sleep;
use futures::future::{Either, select};
use kafka_client::ClientError;
use protocol::frame::decode_response;
use protocol::messages::ProduceResponse;

use super::frame::Frame;
use super::worker::{Sent, Worker};
use crate::client::{Client, Connection, FrameReader, FramedSocket, Socket, connect_to_broker};
use crate::error::BenchError;
use crate::signal::Signal;

const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// A request that awaits its response.
struct InFlight {
    correlation_id: i32,
    sent_ns: u64,
    sent: Vec<Sent>,
}

/// A connection to one broker and its requests in flight.
pub struct Lane {
    /// The index among the worker's senders.
    number: usize,
    /// The broker's id. Its address may change.
    pub broker: i32,
    client: Rc<Client>,
    in_flight: RefCell<VecDeque<InFlight>>,
    /// Notified when new batches may be ready to send.
    pub wake: Signal,
    doomed: Signal,
    cursor: Cell<usize>,
    correlation_id: Cell<i32>,
}

impl Lane {
    /// Does not connect yet.
    pub fn new(number: usize, broker: i32, client: Rc<Client>) -> Lane {
        Lane {
            number,
            broker,
            client,
            in_flight: RefCell::default(),
            wake: Signal::default(),
            doomed: Signal::default(),
            cursor: Cell::new(0),
            correlation_id: Cell::new(0),
        }
    }

    pub async fn connect(&self) -> Result<Connection, ClientError> {
        connect_to_broker(&self.client, self.broker).await
    }

    /// Sends and receives until the worker stops, and reconnects after failures. `first` is the initial
    /// connection.
    pub async fn run(&self, worker: Rc<Worker>, first: Option<Connection>) {
        let mut next = first;
        while !worker.is_stopped() {
            let connection = match next.take() {
                Some(connection) => connection,
                None => match self.connect().await {
                    Ok(connection) => {
                        worker.count_reconnect();
                        connection
                    }
                    Err(_) => {
                        worker.refresh.raise();
                        sleep(RECONNECT_PAUSE).await;
                        continue;
                    }
                },
            };
            let outcome = self.serve(&worker, connection).await;
            if worker.is_stopped() {
                return;
            }
            if let Err(
                error @ (BenchError::Client(ClientError::Protocol { .. } | ClientError::Unencodable { .. })
                | BenchError::Option(_)),
            ) = outcome
            {
                worker.fail(error);
                return;
            }
            for request in self.in_flight.take() {
                worker.connection_lost(&request.sent);
            }
        }
    }

    /// Uses the connection until it fails or is closed.
    async fn serve(&self, worker: &Worker, mut connection: Connection) -> Result<(), BenchError> {
        let serving = pin!(async {
            loop {
                connection.renew_session().await?;
                self.pipeline(worker, &mut connection).await?;
            }
        });
        match select(serving, pin!(self.doomed.wait(None))).await {
            Either::Left((failure, _)) => failure,
            Either::Right(_) => Ok(()),
        }
    }

    /// Sends and receives until the SASL session has to be renewed, and no request is in flight.
    async fn pipeline(&self, worker: &Worker, connection: &mut Connection) -> Result<(), BenchError> {
        let renewal_time = connection.renewal_time();
        let FramedSocket { socket, reader } = connection.stream_mut();
        let receiving = pin!(self.receive(worker, socket, reader));
        select(receiving, pin!(self.send(worker, socket, renewal_time))).await.factor_first().0
    }

    async fn send(&self, worker: &Worker, socket: &Socket, until: Option<Instant>) -> Result<(), BenchError> {
        let mut frame = Frame::default();
        loop {
            let is_over = until.is_some_and(|until| Instant::now() >= until);
            if is_over && self.in_flight.borrow().is_empty() {
                return Ok(());
            }
            if is_over || self.in_flight.borrow().len() >= worker.plan.max_in_flight {
                self.wake.wait(None).await;
                continue;
            }
            let mut sent = Vec::new();
            let look_again = worker.collect(self.number, &self.cursor, &mut sent);
            if sent.is_empty() {
                let limit = look_again.map(|at| worker.clock.until(at));
                if limit != Some(Duration::ZERO) {
                    self.wake.wait(limit).await;
                }
                continue;
            }
            let correlation_id = self.correlation_id.get().wrapping_add(1);
            self.correlation_id.set(correlation_id);
            let bytes = worker.build(&mut frame, correlation_id, &mut sent)?;
            let sent_ns = worker.clock.now_ns();
            self.in_flight.borrow_mut().push_back(InFlight { correlation_id, sent_ns, sent });
            socket.write_all(bytes).await?;
            if worker.plan.request.acks == 0 {
                if let Some(request) = self.in_flight.borrow_mut().pop_front() {
                    worker.written_without_answer(&request.sent);
                }
                broker_runtime::yield_now().await;
            }
        }
    }

    async fn receive(
        &self,
        worker: &Worker,
        socket: &Socket,
        reader: &mut FrameReader,
    ) -> Result<(), BenchError> {
        loop {
            let answer = reader.next(socket).await?;
            let (correlation_id, response) =
                decode_response::<ProduceResponse<'_>>(answer, worker.plan.request.version)
                    .map_err(|error| socket.protocol_error(error))?;
            let request = self.in_flight.borrow_mut().pop_front();
            let fits = request.is_some_and(|request| {
                request.correlation_id == correlation_id && worker.answered(&request.sent, &response)
            });
            if !fits {
                return Err(socket
                    .protocol_error("produce response does not match the oldest in-flight request")
                    .into());
            }
            self.wake.raise();
        }
    }

    /// Closes the connection if its oldest request has been in flight for more than `timeout_ns`.
    pub fn check_timeout(&self, now_ns: u64, limit_ns: u64) {
        let oldest = self.in_flight.borrow().front().map(|request| request.sent_ns);
        if oldest.is_some_and(|sent_ns| now_ns.saturating_sub(sent_ns) > limit_ns) {
            self.doomed.raise();
        }
    }

    /// Closes the connection, even with requests in flight.
    pub fn end(&self) {
        self.doomed.raise();
    }
}
