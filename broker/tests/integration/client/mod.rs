//! A minimal blocking Kafka client for tests.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use protocol::frame::{decode_response, encode_request};
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::{ErrorCode, Request};

use crate::harness::{DEADLINE, RunningBroker};

/// A connection to one broker.
pub(crate) struct Client {
    stream: TcpStream,
    correlation_id: i32,
}

impl Client {
    pub(crate) fn new(broker: &RunningBroker) -> Client {
        Client::connect(broker.kafka)
    }

    pub(crate) fn connect(address: std::net::SocketAddr) -> Client {
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
        Client { stream, correlation_id: 0 }
    }

    /// Sends a request and passes the decoded response to `read`.
    pub(crate) fn call<'a, M: Request<'a>, R>(
        &mut self,
        request: &M,
        version: i16,
        read: impl for<'r> FnOnce(M::Response<'r>) -> R,
    ) -> R {
        self.correlation_id += 1;
        let frame =
            encode_request(self.correlation_id, Some("test"), request, version).expect("encodable").concat();
        let response_frame = self.call_raw(&frame).expect("a response");
        let (correlation_id, response) = decode_response(&response_frame, version).expect("decodable");
        assert_eq!(correlation_id, self.correlation_id);
        read(response)
    }

    /// Creates a topic with replication factor 1, using the given version of CreateTopics.
    pub(crate) fn create_topic(
        &mut self,
        version: i16,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) {
        let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        });
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs.collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let error = self.call(&request, version, |response| ErrorCode(response.topics[0].error_code));
        assert_eq!(error, ErrorCode::NONE);
    }

    /// Sends `frame` and returns the next response frame, or `None` if the broker closes the connection
    /// instead of responding.
    pub(crate) fn call_raw(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        self.send_raw(frame);
        self.receive_raw()
    }

    /// Sends `frame`. Returns false if the connection is closed.
    pub(crate) fn try_send_raw(&mut self, frame: &[u8]) -> bool {
        self.stream.write_all(frame).is_ok()
    }

    pub(crate) fn send_raw(&mut self, frame: &[u8]) {
        self.stream.write_all(frame).expect("the broker accepts requests");
    }

    /// See [`read_frame`].
    pub(crate) fn receive_raw(&mut self) -> Option<Vec<u8>> {
        read_frame(&mut self.stream)
    }
}

/// Returns the next frame without its length prefix, or `None` if the connection is closed. Panics if the
/// read times out.
pub(crate) fn read_frame(stream: &mut impl Read) -> Option<Vec<u8>> {
    let mut read = |buffer: &mut [u8]| match stream.read_exact(buffer) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            panic!("the broker neither responded nor closed the connection")
        }
        result => result.ok(),
    };
    let mut length = [0; 4];
    read(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    read(&mut frame)?;
    Some(frame)
}
