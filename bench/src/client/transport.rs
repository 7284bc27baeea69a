//! Connections and a clock for the Kafka client, on the current executor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client_security::Cluster;
use kafka_client::{ClientError, Stream, Transport};
use protocol::wire::Few;

use super::{FrameReader, Socket};

/// A client of the run's cluster. It stays on the executor on which it first connects.
pub(crate) type Client = kafka_client::Client<GlommioTransport>;
/// An authenticated connection to a broker.
pub(crate) type Connection = kafka_client::Connection<FramedSocket>;
/// The producer of one transactional id.
pub(crate) type TransactionalProducer = kafka_client::TransactionalProducer<GlommioTransport>;

/// Opens [`Socket`]s with a cluster's TLS settings.
pub(crate) struct GlommioTransport {
    cluster: Arc<Cluster>,
    origin: Instant,
}

impl GlommioTransport {
    pub(crate) fn new(cluster: Arc<Cluster>) -> GlommioTransport {
        GlommioTransport { cluster, origin: Instant::now() }
    }
}

impl Transport for GlommioTransport {
    type Stream = FramedSocket;

    async fn connect(&self, address: &str, timeout: Duration) -> Result<FramedSocket, ClientError> {
        let socket = Socket::connect(&self.cluster.connector, address, timeout).await?;
        Ok(FramedSocket { socket, reader: FrameReader::new() })
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        broker_runtime::sleep(duration).await;
    }
}

/// A socket and its receive buffer.
pub(crate) struct FramedSocket {
    pub socket: Socket,
    pub reader: FrameReader,
}

impl Stream for FramedSocket {
    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError> {
        self.socket.write_frame(frame).await
    }

    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError> {
        self.socket.with_timeout(timeout, self.reader.next(&self.socket)).await.map(Bytes::copy_from_slice)
    }
}
