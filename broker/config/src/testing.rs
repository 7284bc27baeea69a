//! Support for the tests of this crate and of those that depend on it.

use coord::config::ConfigResourceType;
use coord::metadata::MetadataImage;

/// Changes a config in `image`, as a record of the metadata log does.
pub fn set_dynamic_config(
    image: &mut MetadataImage,
    resource_type: ConfigResourceType,
    resource: &str,
    config: &str,
    value: &str,
) {
    let record = coord::metadata::MetadataRecord::ResourceConfig {
        resource_type,
        resource_name: resource.to_owned(),
        config: config.to_owned(),
        value: Some(value.to_owned()),
    };
    image.replay(&record).expect("a config of a resource");
}
