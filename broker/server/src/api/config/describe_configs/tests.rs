//! Tests of DescribeConfigs responses in the versions that report config sources.

use broker_config::testing::set_dynamic_config;
use coord::config::ConfigType;
use coord::metadata::{MetadataRecord, PartitionImage};
use coord::types::BrokerId;
use protocol::{Decoder, Encoder, Message};
use uuid::Uuid;

use super::*;
use crate::api::table;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

fn image() -> MetadataImage {
    let mut image = MetadataImage::default();
    let partition = PartitionImage::new(BrokerId(1), [BrokerId(1)].into(), [BrokerId(1)].into());
    let record = MetadataRecord::Topic {
        topic_id: Uuid::from_u128(5),
        name: "t".into(),
        configs: vec![("retention.ms".to_owned(), "77".to_owned())],
        partitions: vec![partition.into()],
    };
    image.replay(&record).expect("a new topic");
    set_dynamic_config(&mut image, ConfigResourceType::Group, "g", "consumer.session.timeout.ms", "50000");
    image
}

fn resource<'a>(resource_type: i8, name: &'a str, keys: Option<&[&'a str]>) -> DescribeConfigsResource<'a> {
    DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| Cow::Borrowed(*key)).collect()),
        ..Default::default()
    }
}

fn request<'a>(resources: Vec<DescribeConfigsResource<'a>>) -> DescribeConfigsRequest<'a> {
    DescribeConfigsRequest {
        resources,
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    }
}

/// Encodes and decodes the response in `version`, and passes it to `read`.
fn describe<R>(
    request: &DescribeConfigsRequest<'_>,
    version: i16,
    read: impl FnOnce(&DescribeConfigsResponse<'_>) -> R,
) -> R {
    let image = image();
    let properties = BTreeMap::from([("log.segment.bytes".to_owned(), "2000000".to_owned())]);
    let topic_defaults = TopicDefaults::from_properties(&properties).expect("valid");
    let row = |name, kind, values| BrokerSetting {
        name,
        kind,
        values,
        is_dynamic: name == "max.connections",
        documentation: "Example docs.".to_owned(),
    };
    let text = str::to_owned;
    let settings = vec![
        row("broker.rack", ConfigType::String, vec![]),
        row("max.connections", ConfigType::Int, vec![(ConfigSource::DynamicBroker, text("9"))]),
        row(
            "num.partitions",
            ConfigType::Int,
            vec![(ConfigSource::StaticBroker, text("3")), (ConfigSource::Default, text("1"))],
        ),
    ];
    let cluster =
        row("log.segment.bytes", ConfigType::Int, vec![(ConfigSource::DynamicDefaultBroker, text("4"))]);
    let describer = ConfigDescriber {
        authorize: &|_, _| Ok(()),
        image: &image,
        node_id: 1,
        settings,
        cluster_settings: vec![cluster],
        topic_defaults: &topic_defaults,
        group_defaults: GroupCoordinatorConfig::default(),
    };
    let mut encoder = Encoder::new();
    describer.response(request).encode(&mut encoder, version).expect("encodable");
    let bytes = encoder.finish_contiguous();
    let mut decoder = Decoder::new(&bytes);
    let response = DescribeConfigsResponse::decode(&mut decoder, version).expect("decodable");
    assert_eq!(decoder.remaining(), 0);
    read(&response)
}

/// The versions that report config sources.
fn versions() -> std::ops::RangeInclusive<i16> {
    1..=table::find(32).expect("served").max_version
}

fn config<'r>(result: &'r DescribeConfigsResult<'r>, name: &str) -> &'r DescribeConfigsResourceResult<'r> {
    result.configs.iter().find(|config| config.name == name).unwrap_or_else(|| panic!("{name}"))
}

#[test]
fn a_topic_has_all_configs_with_their_sources_from_version_1() {
    for version in versions() {
        describe(&request(vec![resource(TOPIC, "t", None)]), version, |response| {
            let result = &response.results[0];
            assert_eq!((result.error_code, result.resource_type), (0, TOPIC));
            assert_eq!(result.configs.len(), TOPIC_CONFIGS.len());
            let summary = |name: &str| {
                let config = config(result, name);
                let synonyms = config.synonyms.iter();
                let synonyms = synonyms.map(|s| (s.name.to_string(), s.source)).collect::<Vec<_>>();
                (config.value.clone().unwrap().into_owned(), config.config_source, synonyms)
            };
            let synonym_list = |names: &[(&str, i8)]| {
                names.iter().map(|(name, source)| (name.to_string(), *source)).collect::<Vec<_>>()
            };
            assert_eq!(summary("retention.ms"), ("77".to_owned(), 1, synonym_list(&[("retention.ms", 1)])));
            assert_eq!(
                summary("segment.bytes"),
                (
                    "2000000".to_owned(),
                    4,
                    synonym_list(&[("log.segment.bytes", 4), ("log.segment.bytes", 5)])
                )
            );
            assert_eq!(
                summary("cleanup.policy"),
                ("delete".to_owned(), 5, synonym_list(&[("log.cleanup.policy", 5)]))
            );
            let retention = config(result, "retention.ms");
            assert!(!retention.read_only && !retention.is_sensitive);
            assert_eq!(retention.config_type, if version >= 3 { 5 } else { 0 });
            let documentation = retention.documentation.as_deref().unwrap_or_default();
            assert_eq!(!documentation.is_empty(), version >= 3);
        });
    }
}

#[test]
fn a_broker_id_selects_its_settings_and_the_empty_name_the_cluster_defaults() {
    let query = request(vec![resource(BROKER, "1", None), resource(BROKER, "", None)]);
    for version in versions() {
        describe(&query, version, |response| {
            let [broker, cluster] = &response.results[..] else { panic!("two results") };
            let dynamic: Vec<_> = broker.configs.iter().filter(|c| !c.read_only).map(|c| &*c.name).collect();
            assert_eq!(dynamic, ["max.connections"]);
            let partitions = config(broker, "num.partitions");
            assert_eq!((partitions.value.as_deref(), partitions.config_source), (Some("3"), 4));
            let values: Vec<_> = partitions.synonyms.iter().map(|s| s.value.as_deref()).collect();
            assert_eq!(values, [Some("3"), Some("1")]);
            let rack = config(broker, "broker.rack");
            assert_eq!((rack.value.as_deref(), rack.config_source, rack.synonyms.len()), (None, 5, 0));
            assert_eq!((cluster.error_code, cluster.configs.len()), (0, 1));
            let segment = config(cluster, "log.segment.bytes");
            assert_eq!((segment.value.as_deref(), segment.config_source), (Some("4"), 3));
        });
    }
}

#[test]
fn group_configs_fall_back_to_the_broker_defaults() {
    for version in versions() {
        describe(
            &request(vec![resource(GROUP, "g", None), resource(GROUP, "other", None)]),
            version,
            |response| {
                let summary = |group: usize| {
                    let session = config(&response.results[group], "consumer.session.timeout.ms");
                    let synonyms = session.synonyms.iter().map(|synonym| synonym.source).collect::<Vec<_>>();
                    (session.value.clone().unwrap().into_owned(), session.config_source, synonyms)
                };
                assert_eq!(summary(0), ("50000".to_owned(), 8, vec![8]));
                assert_eq!(summary(1), ("45000".to_owned(), 5, vec![5]));
            },
        );
    }
}

#[test]
fn only_the_requested_configs_and_details_are_returned() {
    let filtered = DescribeConfigsRequest {
        resources: vec![
            resource(TOPIC, "t", Some(&["segment.ms", "no.such", "retention.ms"])),
            resource(BROKER, "1", Some(&["broker.rack"])),
            resource(TOPIC, "t", Some(&[])),
        ],
        ..Default::default()
    };
    describe(&filtered, 4, |response| {
        let names = |n: usize| {
            let configs = response.results[n].configs.iter();
            configs.map(|config| config.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(names(0), ["retention.ms", "segment.ms"]);
        assert_eq!(names(1), ["broker.rack"]);
        assert_eq!(response.results.len(), 2, "a duplicate resource gets one result");
        let mut configs = response.results.iter().flat_map(|result| &result.configs);
        assert!(configs.all(|config| config.synonyms.is_empty() && config.documentation.is_none()));
    });
    describe(&request(vec![resource(TOPIC, "t", Some(&[]))]), 4, |response| {
        assert_eq!(
            response.results[0].configs.len(),
            TOPIC_CONFIGS.len(),
            "an empty list selects all configs"
        );
    });
}

#[test]
fn invalid_resources_are_rejected_as_in_kafka() {
    let query = request(vec![
        resource(TOPIC, "missing", None),
        resource(TOPIC, "bad name", None),
        resource(TOPIC, "", None),
        resource(BROKER, "7", None),
        resource(BROKER, "x", None),
        resource(GROUP, "", None),
        resource(8, "7", None),
        resource(8, "", None),
        resource(16, "", None),
        resource(TOPIC, "t", None),
    ]);
    let outcomes = |request: &DescribeConfigsRequest<'_>, version| {
        describe(request, version, |response| {
            let results = response.results.iter();
            results
                .map(|r| (ErrorCode(r.error_code), r.error_message.as_deref().unwrap_or("").to_owned()))
                .collect::<Vec<_>>()
        })
    };
    for version in versions() {
        let texts = outcomes(&query, version);
        let texts: Vec<_> = texts.iter().map(|(error, text)| (*error, text.as_str())).collect();
        assert_eq!(
            texts,
            [
                (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ""),
                (
                    ErrorCode::INVALID_TOPIC_EXCEPTION,
                    "Topic name is invalid: 'bad name' contains one or more characters other than \
                     ASCII alphanumerics, '.', '_' and '-'"
                ),
                (
                    ErrorCode::INVALID_TOPIC_EXCEPTION,
                    "Topic name is invalid: the empty string is not allowed"
                ),
                (
                    ErrorCode::INVALID_REQUEST,
                    "Unexpected broker id, expected 1 or empty string, but received 7"
                ),
                (ErrorCode::INVALID_REQUEST, "Broker id must be an integer, but it is: x"),
                (ErrorCode::INVALID_REQUEST, "Group name must not be empty"),
                (ErrorCode::INVALID_REQUEST, "Unexpected broker id, expected 1 but received 7"),
                (ErrorCode::INVALID_REQUEST, "Broker id must not be empty"),
                (ErrorCode::INVALID_REQUEST, "Client metrics subscription name must not be empty"),
                (ErrorCode::NONE, ""),
            ]
        );
        let with_unknown_type = request(vec![resource(TOPIC, "t", None), resource(3, "t", None)]);
        let errors = outcomes(&with_unknown_type, version);
        assert!(errors.iter().all(|(error, text)| *error == ErrorCode::INVALID_REQUEST && !text.is_empty()));
    }
}

#[test]
fn a_status_is_computed_only_for_an_authorized_broker_resource() {
    for (resource_type, is_authorized, expected) in
        [(BROKER, true, true), (BROKER, false, false), (TOPIC, true, false)]
    {
        let query = request(vec![resource(resource_type, "1", Some(&[STRAY_PARTITIONS_CONFIG]))]);
        let is_computed =
            requests_status(&authorized_brokers(&query, is_authorized), STRAY_PARTITIONS_CONFIG);
        assert_eq!(is_computed, expected, "type {resource_type}, authorized: {is_authorized}");
    }
}
