//! Tests of the ZooKeeper codecs: golden bytes from ZooKeeper's clients and servers, round trips, and
//! arbitrary input.

use std::borrow::Cow;

use proptest::collection::vec;
use proptest::prelude::*;
use protocol::zookeeper::{
    Acl, ConnectRequest, ConnectResponse, CreateMode, ErrorCode, Event, EventKind, JuteError, Op, OpCode,
    OpResult, Reader, Reply, ReplyHeader, Request, RequestHeader, Stat, Word, Writer,
};

use crate::exercise_zookeeper;

fn read(bytes: &[u8]) -> Result<(RequestHeader, Request<'_>), JuteError> {
    let mut reader = Reader::new(bytes);
    let header = RequestHeader::read(&mut reader)?;
    Ok((header, Request::read(header.kind, &mut reader)?))
}

/// As the Java client 3.9 sends it: `create /a "x"` with an open ACL.
const CREATE: &[u8] =
    b"\0\0\0\x01\0\0\0\x01\0\0\0\x02/a\0\0\0\x01x\0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone\0\0\0\0";

#[test]
fn a_request_from_the_java_client_round_trips() {
    let (header, request) = read(CREATE).unwrap();
    assert_eq!((header.xid, header.kind), (1, OpCode::CREATE));
    let expected = Op::Create {
        kind: OpCode::CREATE,
        path: "/a",
        data: Some(b"x"),
        acl: vec![Acl::OPEN],
        flags: 0,
        ttl_ms: None,
    };
    assert_eq!(request, Request::Op(expected));
    let mut writer = Writer::default();
    request.write(1, &mut writer);
    assert_eq!(writer.bytes, CREATE);
}

#[test]
fn the_read_only_field_is_omitted_for_clients_before_3_4() {
    let old = [0; 4 + 8 + 4 + 8 + 4 + 16].map(|zero: u8| zero);
    let mut old = old.to_vec();
    old[27] = 16;
    assert_eq!(ConnectRequest::read(&mut Reader::new(&old)).unwrap().read_only, None);
    old.push(1);
    assert_eq!(ConnectRequest::read(&mut Reader::new(&old)).unwrap().read_only, Some(true));
    let length = |read_only| {
        let mut writer = Writer::default();
        ConnectResponse::expired(read_only).write(&mut writer);
        writer.bytes.len()
    };
    assert_eq!((length(None), length(Some(false))), (36, 37));
}

#[test]
fn a_failed_multi_has_an_error_for_each_operation() {
    let results = [0, -101, -2].map(|code| OpResult::Error(ErrorCode(code)));
    let mut writer = Writer::default();
    Reply::Multi(results.into()).write(&mut writer);
    let part =
        |code: i32| [&(-1i32).to_be_bytes()[..], &[0], &code.to_be_bytes(), &code.to_be_bytes()].concat();
    let expected = [part(0), part(-101), part(-2), vec![255, 255, 255, 255, 1, 255, 255, 255, 255]].concat();
    assert_eq!(writer.bytes, expected);
}

#[test]
fn oversized_and_negative_lengths_are_rejected() {
    let mut huge = b"\0\0\0\x01\0\0\0\x65\0\0\0\0\0\0\0\0".to_vec();
    huge.extend(i32::MAX.to_be_bytes());
    assert!(matches!(read(&huge), Err(JuteError::Truncated { .. })));
    huge.truncate(16);
    huge.extend((-2i32).to_be_bytes());
    assert_eq!(read(&huge), Err(JuteError::Length(-2)));
}

#[test]
fn no_word_could_be_the_length_of_a_frame() {
    for word in Word::ALL {
        let bytes: [u8; 4] = word.text().as_bytes().try_into().unwrap();
        assert_eq!(Word::parse(bytes), Some(*word));
        assert!(i32::from_be_bytes(bytes) > 1_000_000_000);
    }
    assert_eq!(Word::parse(*b"kill"), None);
}

#[test]
fn create_modes_round_trip_through_their_flags() {
    for flags in 0..7 {
        assert_eq!(CreateMode::from_flags(flags).unwrap().flags(), flags);
    }
    assert_eq!(CreateMode::from_flags(7), None);
}

fn path() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["", "/", "/a", "/a/ä", "relative", "/a/b-0000000001"])
}

fn data() -> impl Strategy<Value = Option<&'static [u8]>> {
    prop::sample::select(vec![None, Some(&b""[..]), Some(&b"\0\xff"[..])])
}

fn acl() -> impl Strategy<Value = Vec<Acl<'static>>> {
    let digest = Acl { permissions: 3, scheme: "digest".into(), id: "user:x=".into() };
    vec(prop::sample::select(vec![Acl::OPEN, digest]), 0..3)
}

fn write_op() -> impl Strategy<Value = Op<'static>> {
    let create = (path(), data(), acl(), 0..8i32, prop::sample::select(vec![1, 15, 19, 21]), any::<i64>());
    let create = create.prop_map(|(path, data, acl, flags, kind, ttl)| {
        let ttl_ms = (kind == OpCode::CREATE_TTL).then_some(ttl);
        Op::Create { kind, path, data, acl, flags, ttl_ms }
    });
    prop_oneof![
        create,
        (path(), any::<i32>()).prop_map(|(path, version)| Op::Delete { path, version }),
        (path(), any::<i32>()).prop_map(|(path, version)| Op::Check { path, version }),
        (path(), data(), any::<i32>()).prop_map(|(path, data, version)| Op::SetData { path, data, version }),
    ]
}

fn read_op() -> impl Strategy<Value = Op<'static>> {
    prop_oneof![
        path().prop_map(|path| Op::GetChildren { path }),
        path().prop_map(|path| Op::GetData { path })
    ]
}

fn request() -> impl Strategy<Value = Request<'static>> {
    let paths = || vec(path(), 0..3);
    let lists = (paths(), paths(), paths(), paths(), paths()).prop_map(|(a, b, c, d, e)| [a, b, c, d, e]);
    prop_oneof![
        write_op().prop_map(Request::Op),
        vec(write_op(), 0..4).prop_map(Request::Multi),
        vec(read_op(), 0..4).prop_map(Request::MultiRead),
        (path(), any::<bool>()).prop_map(|(path, watch)| Request::Exists { path, watch }),
        (path(), any::<bool>()).prop_map(|(path, watch)| Request::GetData { path, watch }),
        (path(), any::<bool>(), any::<bool>()).prop_map(|(path, watch, with_stat)| Request::GetChildren {
            path,
            watch,
            with_stat
        }),
        path().prop_map(|path| Request::GetAcl { path }),
        (path(), acl(), any::<i32>()).prop_map(|(path, acl, version)| Request::SetAcl { path, acl, version }),
        path().prop_map(|path| Request::Sync { path }),
        Just(Request::Ping),
        Just(Request::Close),
        (path(), data()).prop_map(|(scheme, credentials)| {
            Request::Auth { scheme, credentials: credentials.unwrap_or_default() }
        }),
        (any::<i64>(), lists).prop_map(|(relative_zxid, paths)| Request::SetWatches { relative_zxid, paths }),
        (path(), 0..3i32).prop_map(|(path, mode)| Request::AddWatch { path, mode }),
        (path(), 0..7i32, any::<bool>()).prop_map(|(path, kind, removes)| Request::Watches {
            path,
            kind,
            removes
        }),
        path().prop_map(|prefix| Request::GetEphemerals { prefix }),
        path().prop_map(|path| Request::CountDescendants { path }),
        Just(Request::WhoAmI),
        path().prop_map(|path| Request::DescribeNode { path }),
        (path(), data(), any::<[i32; 3]>(), any::<[i64; 3]>(), 0..5usize, any::<bool>()).prop_map(
            |(
                path,
                data,
                [version, acl_version, creations],
                [created_ms, modified_ms, ttl_ms],
                kind,
                is_counted,
            )| {
                use protocol::zookeeper::NodeKind::{
                    Container, Ephemeral, Generated, Persistent, TimeToLive,
                };
                Request::RestoreNode(protocol::zookeeper::NodeCopy {
                    path,
                    data,
                    acl: vec![Acl::OPEN],
                    kind: [Persistent, Ephemeral, Container, TimeToLive(ttl_ms), Generated][kind],
                    version,
                    acl_version,
                    creations,
                    created_ms,
                    modified_ms,
                    is_counted,
                })
            }
        ),
    ]
}

fn replies() -> Vec<(i32, Reply<'static>)> {
    let stat = Stat {
        czxid: 1,
        mzxid: 2,
        ctime: 3,
        mtime: 4,
        version: 5,
        cversion: 6,
        aversion: 7,
        ephemeral_owner: 8,
        data_length: 9,
        num_children: 10,
        pzxid: 11,
    };
    let names = || vec![Cow::Borrowed("a"), Cow::Borrowed("ö")];
    let parts = vec![
        OpResult::Create("/a".into()),
        OpResult::Create2("/b".into(), stat),
        OpResult::Delete,
        OpResult::SetData(stat),
        OpResult::Check,
        OpResult::Children(names()),
        OpResult::Data(None, stat),
        OpResult::Error(ErrorCode::NO_NODE),
    ];
    vec![
        (OpCode::DELETE, Reply::Empty),
        (OpCode::CREATE, Reply::Path("/a".into())),
        (OpCode::CREATE2, Reply::Created("/a".into(), stat)),
        (OpCode::EXISTS, Reply::Stat(stat)),
        (OpCode::GET_DATA, Reply::Data(Some((&b"x"[..]).into()), stat)),
        (OpCode::GET_DATA, Reply::Data(None, stat)),
        (OpCode::GET_ACL, Reply::Acl(vec![Acl::OPEN], stat)),
        (OpCode::GET_CHILDREN, Reply::Names(names())),
        (OpCode::GET_CHILDREN2, Reply::Children(names(), stat)),
        (OpCode::GET_ALL_CHILDREN_NUMBER, Reply::Count(7)),
        (OpCode::WHO_AM_I, Reply::Identities(vec![("ip".into(), "::1".into())])),
        (OpCode::ADD_WATCH, Reply::Error(ErrorCode::OK)),
        (OpCode::MULTI, Reply::Multi(parts)),
        (OpCode::MULTI, Reply::Multi(vec![])),
        (OpCode::DESCRIBE_NODE, Reply::Description(protocol::zookeeper::NodeKind::TimeToLive(9), 4)),
    ]
}

#[test]
fn responses_and_events_round_trip() {
    for (kind, reply) in replies() {
        let mut writer = Writer::frame();
        ReplyHeader { xid: 7, zxid: 1 << 40, error: ErrorCode::OK }.write(&mut writer);
        reply.write(&mut writer);
        let frame = writer.into_frame();
        assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
        let mut reader = Reader::new(&frame[4..]);
        assert_eq!(ReplyHeader::read(&mut reader).unwrap().zxid, 1 << 40);
        assert_eq!(Reply::read(kind, &mut reader), Ok(reply));
        assert_eq!(reader.remaining(), 0);
    }
    let event = Event { kind: EventKind::ChildrenChanged, path: "/a".into() };
    let mut writer = Writer::default();
    event.write(&mut writer);
    assert_eq!(writer.bytes, b"\0\0\0\x04\0\0\0\x03\0\0\0\x02/a");
    assert_eq!(Event::read(&mut Reader::new(&writer.bytes)), Ok(event));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, rng_seed: proptest::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn requests_round_trip_and_corrupt_ones_do_not_panic(
        request in request(),
        xid in any::<i32>(),
        cut in any::<prop::sample::Index>(),
        flip in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut writer = Writer::default();
        request.write(xid, &mut writer);
        let (header, found) = read(&writer.bytes).unwrap();
        prop_assert_eq!((header.xid, found), (xid, request));
        let mut damaged = writer.bytes;
        let (at, with) = flip;
        let at = at.index(damaged.len());
        damaged[at] ^= with;
        exercise_zookeeper::exercise_zookeeper(&damaged);
        exercise_zookeeper::exercise_zookeeper(&damaged[..cut.index(damaged.len())]);
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200), kind in 0..30i32) {
        exercise_zookeeper::exercise_zookeeper(&bytes);
        let with_header = [&[0; 4][..], &kind.to_be_bytes(), &bytes].concat();
        exercise_zookeeper::exercise_zookeeper(&with_header);
    }
}
