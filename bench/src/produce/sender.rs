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
use super::worker::{InFlightBatch, Worker};
use crate::client::{Client, Connection, FrameReader, FramedSocket, Socket, connect_to_broker};
use crate::error::BenchError;
use crate::signal::Signal;

const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);

/// A request that awaits its response.
struct InFlightRequest {
    correlation_id: i32,
    sent_ns: u64,
    batches: Vec<InFlightBatch>,
}

/// A connection to one broker and its requests in flight.
pub(crate) struct Sender {
    /// The index among the worker's senders.
    index: usize,
    /// The broker's id. Its address may change.
    pub broker_id: i32,
    client: Rc<Client>,
    in_flight: RefCell<VecDeque<InFlightRequest>>,
    /// Notified when new batches may be ready to send.
    pub wake: Signal,
    close_signal: Signal,
    cursor: Cell<usize>,
    correlation_id: Cell<i32>,
}

impl Sender {
    /// Does not connect yet.
    pub(crate) fn new(index: usize, broker_id: i32, client: Rc<Client>) -> Sender {
        Sender {
            index,
            broker_id,
            client,
            in_flight: RefCell::default(),
            wake: Signal::default(),
            close_signal: Signal::default(),
            cursor: Cell::new(0),
            correlation_id: Cell::new(0),
        }
    }

    pub(crate) async fn connect(&self) -> Result<Connection, ClientError> {
        connect_to_broker(&self.client, self.broker_id).await
    }

    /// Sends and receives until the worker stops, and reconnects after failures. `first` is the initial
    /// connection.
    pub(crate) async fn run(&self, worker: Rc<Worker>, first: Option<Connection>) {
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
                        worker.refresh.notify();
                        sleep(RECONNECT_BACKOFF).await;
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
                worker.on_connection_lost(&request.batches);
            }
        }
    }

    /// Uses the connection until it fails or is closed.
    async fn serve(&self, worker: &Worker, mut connection: Connection) -> Result<(), BenchError> {
        let io_loop = pin!(async {
            loop {
                connection.renew_session().await?;
                self.pipeline(worker, &mut connection).await?;
            }
        });
        match select(io_loop, pin!(self.close_signal.wait(None))).await {
            Either::Left((failure, _)) => failure,
            Either::Right(_) => Ok(()),
        }
    }

    /// Sends and receives until the SASL session has to be renewed, and no request is in flight.
    async fn pipeline(&self, worker: &Worker, connection: &mut Connection) -> Result<(), BenchError> {
        let renewal_time = connection.renewal_time();
        let FramedSocket { socket, reader } = connection.stream_mut();
        let receive_loop = pin!(self.receive(worker, socket, reader));
        select(receive_loop, pin!(self.send(worker, socket, renewal_time))).await.factor_first().0
    }

    async fn send(
        &self,
        worker: &Worker,
        socket: &Socket,
        renewal_time: Option<Instant>,
    ) -> Result<(), BenchError> {
        let mut frame = Frame::default();
        loop {
            let must_renew = renewal_time.is_some_and(|renewal_time| Instant::now() >= renewal_time);
            if must_renew && self.in_flight.borrow().is_empty() {
                return Ok(());
            }
            if must_renew || self.in_flight.borrow().len() >= worker.config.max_in_flight {
                self.wake.wait(None).await;
                continue;
            }
            let mut batches = Vec::new();
            let wake_at_ns = worker.collect(self.index, &self.cursor, &mut batches);
            if batches.is_empty() {
                let timeout = wake_at_ns.map(|at| worker.clock.until(at));
                if timeout != Some(Duration::ZERO) {
                    self.wake.wait(timeout).await;
                }
                continue;
            }
            let correlation_id = self.correlation_id.get().wrapping_add(1);
            self.correlation_id.set(correlation_id);
            let bytes = worker.build_request(&mut frame, correlation_id, &mut batches)?;
            let sent_ns = worker.clock.now_ns();
            self.in_flight.borrow_mut().push_back(InFlightRequest { correlation_id, sent_ns, batches });
            socket.write_all(bytes).await?;
            if worker.config.request.acks == 0 {
                if let Some(request) = self.in_flight.borrow_mut().pop_front() {
                    worker.on_sent_without_acks(&request.batches);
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
            let frame = reader.next(socket).await?;
            let (correlation_id, response) =
                decode_response::<ProduceResponse<'_>>(frame, worker.config.request.version)
                    .map_err(|error| socket.protocol_error(error))?;
            let request = self.in_flight.borrow_mut().pop_front();
            let is_expected = request.is_some_and(|request| {
                request.correlation_id == correlation_id && worker.on_response(&request.batches, &response)
            });
            if !is_expected {
                return Err(socket
                    .protocol_error("produce response does not match the oldest in-flight request")
                    .into());
            }
            self.wake.notify();
        }
    }

    /// Closes the connection if its oldest request has been in flight for more than `timeout_ns`.
    pub(crate) fn check_timeout(&self, now_ns: u64, timeout_ns: u64) {
        let oldest = self.in_flight.borrow().front().map(|request| request.sent_ns);
        if oldest.is_some_and(|sent_ns| now_ns.saturating_sub(sent_ns) > timeout_ns) {
            self.close_signal.notify();
        }
    }

    /// Closes the connection, even with requests in flight.
    pub(crate) fn close(&self) {
        self.close_signal.notify();
    }
}
