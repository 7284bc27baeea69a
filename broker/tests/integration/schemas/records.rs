//! Tests of schema validation, and of record decoding in brokerctl and the console.

use protocol::ErrorCode;
use protocol::records::{BatchBuilder, BatchOptions};

use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};

#[test]
fn a_validated_topic_accepts_only_ids_of_its_subject() {
    let broker = RunningBroker::start(&FLAGS);
    let validated = "--partitions 1 --config confluent.value.schema.validation=true";
    brokerctl(&broker, &format!("topic create ids {validated}"), "");
    brokerctl(
        &broker,
        &format!("topic create full {validated} --config schema.validation.level=payload"),
        "",
    );
    brokerctl(
        &broker,
        &format!(
            "topic create named {validated} --config confluent.value.subject.name.strategy=RecordNameStrategy"
        ),
        "",
    );
    proxy(&broker).expect("POST /v1/topics/ids/records \0\0\0\0\x01\x02 => !422 schema 1 does not exist");
    for (subject, schema) in
        [("ids-value", ORDER), ("full-value", ORDER), ("Order", ORDER), ("named-value", r#""int""#)]
    {
        registry(&broker).ok(&registration(subject, "AVRO", schema));
    }
    proxy(&broker).expect(
        "
        POST /v1/topics/ids/records?key=text \0\0\0\0\x01\x02 => {\"offset\":0}
        POST /v1/topics/ids/records text => !422 no schema id
        POST /v1/topics/ids/records \0\0\0\0\x02\x02 => !422 not a version of subject 'ids-value'
        POST /v1/topics/ids/records?tombstone=true => {\"offset\":1}
        POST /v1/topics/ids/records \0\0\0\0\x01junk => {\"offset\":2}
        POST /v1/topics/full/records \0\0\0\0\x01junk => !422 does not conform
        POST /v1/topics/full/records \0\0\0\0\x01\x02 => {\"offset\":0}
        POST /v1/topics/named/records \0\0\0\0\x02\x02 => !422
        POST /v1/topics/named/records \0\0\0\0\x01\x02 => {\"offset\":0}
    ",
    );
    assert_eq!(broker.metric("broker_schema_invalid_batches_total"), 5.0);
    registry(&broker).ok(&registration(":.eu:Other", "AVRO", ORDER));
    registry(&broker).ok(&registration(":.eu:Europe", "AVRO", &ORDER.replace("Order", "Europe")));
    registry(&broker).ok(r#"PUT /config/full-value {"alias":":.eu:Europe"}"#);
    proxy(&broker).ok("POST /v1/topics/named/records \0\0\0\0\x02\x02");
    proxy(&broker).ok(r#"POST /v1/topics/full/records?schema=latest {"id":1}"#);
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let produce =
            |input: &str| try_brokerctl(&broker, &format!("produce ids --compression {codec}"), input);
        produce("\0\0\0\0\x01\x02\n").unwrap();
        assert!(produce("\0\0\0\0\x02\x02\n").unwrap_err().1.contains("not a version"));
    }
}

#[test]
fn the_retry_of_a_stored_batch_succeeds_after_its_schema_is_deleted() {
    let produce = |broker: &RunningBroker, base_sequence| {
        let options =
            BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.append(1_000, None, Some(b"\0\0\0\0\x01\x02"), &[]);
        crate::resilience::produce(&mut Client::new(broker), "t", 1, &batch.build().unwrap())[0]
    };
    let broker = RunningBroker::start(&FLAGS);
    let configs = [("confluent.value.schema.validation", "true"), ("retention.ms", "-1")];
    Client::new(&broker).create_topic(7, "t", 1, &configs);
    registry(&broker).ok(&registration("t-value", "AVRO", ORDER));
    assert_eq!(produce(&broker, 0), (ErrorCode::NONE, 0));
    registry(&broker).ok("DELETE /subjects/t-value");
    // The restart clears the cache of accepted schema ids.
    let broker = RunningBroker::start_in(broker.kill(), &FLAGS);
    assert_eq!(produce(&broker, 0), (ErrorCode::NONE, 0));
    assert_eq!(produce(&broker, 1).0, ErrorCode::INVALID_RECORD);
}

#[test]
fn brokerctl_and_the_console_encode_and_decode_all_formats() {
    let broker = RunningBroker::start(&[]);
    for (topic, schema, record) in [
        ("a.avsc", ORDER, r#"{"id":9007199254740993}"#),
        ("b.PROTO", "syntax = 'proto3';\r\nmessage M { int64 id = 1; }", r#"{"id":"9007199254740993"}"#),
        ("c.json", r#"{"required":["id"]}"#, r#"{"id":9007199254740993}"#),
    ] {
        let utf16: Vec<u8> = format!("\u{feff}{schema}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        brokerctl(&broker, &format!("schema register {topic}-value {}", file(&broker, topic, utf16)), "");
        brokerctl(&broker, &format!("topic create {topic} --partitions 1"), "");
        let (produce, lines) = (
            format!("produce {topic} --value-type schema"),
            format!("{record}\n{}\n", record.replace('3', "2")),
        );
        brokerctl(&broker, &produce, &lines);
        assert!(try_brokerctl(&broker, &produce, "{\"other\":1}\n").unwrap_err().1.contains("record 1"));
        assert_eq!(brokerctl(&broker, &format!("consume {topic} --value-type schema"), ""), lines);
        let expected = json!({ "records": [{ "offset": 0, "value": { "decoded": { "text": record } } }] });
        Service::new(&broker, "admin")
            .expect(&format!("GET /v1/topics/{topic}/records?field=id%3D9007199254740993 => {expected}"));
    }
}
