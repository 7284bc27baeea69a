//! Checks on untrusted ZooKeeper messages, shared by the tests and the fuzz target.

use protocol::zookeeper::{
    ConnectRequest, ConnectResponse, Event, Reader, Reply, ReplyHeader, Request, RequestHeader, Writer,
};

/// Decodes the bytes as every kind of message. Decoded requests and responses must round-trip.
pub(crate) fn exercise_zookeeper(bytes: &[u8]) {
    let _ = ConnectRequest::read(&mut Reader::new(bytes));
    let _ = ConnectResponse::read(&mut Reader::new(bytes));
    let mut reader = Reader::new(bytes);
    if let Ok(header) = RequestHeader::read(&mut reader)
        && let Ok(request) = Request::read(header.kind, &mut reader)
    {
        let mut writer = Writer::default();
        request.write(header.xid, &mut writer);
        let mut again = Reader::new(&writer.bytes);
        let header = RequestHeader::read(&mut again).expect("it was written");
        assert_eq!(Request::read(header.kind, &mut again).as_ref(), Ok(&request));
        assert_eq!(again.remaining(), 0);
    }
    let mut reader = Reader::new(bytes);
    if let Ok(header) = ReplyHeader::read(&mut reader) {
        let _ = Event::read(&mut reader.clone());
        if let Ok(reply) = Reply::read(header.xid, &mut reader) {
            let mut writer = Writer::default();
            reply.write(&mut writer);
            assert_eq!(Reply::read(header.xid, &mut Reader::new(&writer.bytes)), Ok(reply));
        }
    }
}
