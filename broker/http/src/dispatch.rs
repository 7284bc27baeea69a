//! Runs a port's handler, on the connection's thread or on another one, and charges the response to its
//! client.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{self, LocalBoxFuture};
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt};
use hyper::body::Incoming;
use hyper::header;
use tokio::sync::{mpsc, oneshot};

use crate::access::Port;
use crate::body::Body;
use crate::http::{Channel, Reply, Request, Response, spawn};
use crate::limits::LimitError;
use crate::limits::account::{self, Account};

/// Handles the requests of a port.
pub(crate) type Handler = Box<dyn Fn(Request) -> LocalBoxFuture<'static, Reply>>;

/// An error aborts the connection, so that the client cannot mistake a truncated body for a complete one.
type Chunk = Result<Bytes, LimitError>;

/// A response, and its body if that is a stream.
pub(crate) type Output = (Response, Option<LocalBoxStream<'static, Chunk>>);

/// An unparsed request with the details of its connection.
pub(crate) struct IncomingRequest {
    pub port: Port,
    pub request: hyper::Request<Incoming>,
    pub peer: SocketAddr,
    pub channel: Channel,
}

/// The memory of a request's URL and headers. Handlers and the audit log keep copies of the URL.
fn head_bytes(request: &hyper::Request<Incoming>) -> usize {
    const URL_COPIES: usize = 5;
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    URL_COPIES * request.uri().path_and_query().map_or(0, |url| url.as_str().len()) + headers.sum::<usize>()
}

/// Runs the handler on this thread.
pub(crate) async fn handle(
    handler: &Handler,
    IncomingRequest { port, request, peer, channel }: IncomingRequest,
) -> Output {
    let uses_confluent_errors =
        port == Port::Registry || port == Port::Proxy && !request.uri().path().starts_with("/v1/");
    let reject =
        |rejection: Response| if uses_confluent_errors { rejection.into_confluent() } else { rejection };
    let is_head = request.method() == hyper::Method::HEAD;
    let charged = account::begin(head_bytes(&request)).map_err(Response::from);
    let request = charged.and_then(|()| Request::new(request.map(Body::Incoming), peer, channel));
    let Reply { mut response, stream } = match request {
        Ok(request) => handler(request).await,
        Err(rejection) => reject(rejection).into(),
    };
    if let Some(stream) = stream {
        return (response, Some(charge_chunks(stream, is_head)));
    }
    match account::finish_step(response.body) {
        Ok(body) => response.body = body,
        Err(shortage) => response = reject(shortage.into()),
    }
    if response.status == 429 && !response.headers.iter().any(|(name, _)| name == header::RETRY_AFTER) {
        response = response.with_header(header::RETRY_AFTER, "1");
    }
    (response, None)
}

/// Ends an accounting step with each chunk. A final empty chunk ends the request even if the stream is empty.
fn charge_chunks(chunks: LocalBoxStream<'static, Bytes>, is_head: bool) -> LocalBoxStream<'static, Chunk> {
    // hyper does not poll the body of a response to HEAD.
    if is_head {
        drop(account::finish_step(Bytes::new()));
        return stream::empty().boxed_local();
    }
    let ticket = account::ticket();
    let charged = chunks.chain(stream::iter([Bytes::new()])).map(move |chunk| {
        let _in_progress = &ticket;
        account::finish_step(chunk)
    });
    charged.boxed_local()
}

/// A request for another thread.
pub(crate) struct Job {
    incoming: IncomingRequest,
    account: Arc<Account>,
    result: oneshot::Sender<(Response, Option<mpsc::Receiver<Chunk>>)>,
}

/// Forwards a request to the thread that runs [`serve`]. Each connection has at most one in the queue.
pub(crate) async fn forward(jobs: &mpsc::UnboundedSender<Job>, incoming: IncomingRequest) -> Output {
    let (result, response) = oneshot::channel();
    // The connection is not idle while its request waits in the queue.
    let _ = account::begin(0);
    drop(jobs.send(Job { incoming, account: account::current(), result }));
    let (response, chunks) = response.await.expect("the thread runs as long as the process");
    (
        response,
        chunks.map(|mut chunks| stream::poll_fn(move |context| chunks.poll_recv(context)).boxed_local()),
    )
}

/// Handles forwarded requests. A handler is cancelled when its client disconnects.
pub(crate) async fn serve(handler: Handler, mut jobs: mpsc::UnboundedReceiver<Job>) {
    let handler = Rc::new(handler);
    while let Some(Job { incoming, account, mut result }) = jobs.recv().await {
        let handler = Rc::clone(&handler);
        spawn(account.run(async move {
            let race =
                future::select(result.closed().boxed_local(), handle(&handler, incoming).boxed_local());
            let future::Either::Right(((response, stream), closed)) = race.await else { return };
            drop(closed);
            let (sender, chunks) = mpsc::channel(1);
            drop(result.send((response, stream.is_some().then_some(chunks))));
            let Some(mut stream) = stream else { return };
            while let Ok(slot) = sender.reserve().await
                && let Some(chunk) = stream.next().await
            {
                slot.send(chunk);
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::limits::Tenant;

    #[test]
    fn a_connection_is_idle_after_a_stream_that_sent_nothing() {
        for (is_head, pieces) in [(true, vec![Bytes::from("unsent")]), (false, Vec::new())] {
            let account = Account::new(Tenant::default());
            futures::executor::block_on(Arc::clone(&account).run(async {
                account::begin(0).unwrap();
                let chunks = charge_chunks(stream::iter(pieces).boxed_local(), is_head);
                chunks.take(if is_head { 0 } else { usize::MAX }).count().await;
            }));
            let hour = Duration::from_secs(3600);
            assert!(account.idle_time(Instant::now() + hour) >= hour, "HEAD: {is_head}");
        }
    }
}
