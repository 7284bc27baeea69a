//! Code shared by the ACL requests.

use std::borrow::Cow;

use coord::CoordError;
use coord::security::acl::PatternFilter;
use coord::security::{AclFilter, Operation, Permission, ResourceType};
use protocol::ErrorCode;

use crate::api::call::Call;

/// The wildcard value of the enum fields in a filter.
const ANY: i8 = 1;

/// Checks that an authorizer is enabled and that the client has `operation` on the cluster.
pub(crate) fn check(call: &Call, operation: Operation) -> Result<(), (ErrorCode, &'static str)> {
    if call.with_authorizer(|authorizer| authorizer.config.is_none()) {
        return Err((
            ErrorCode::SECURITY_DISABLED,
            "No Authorizer is configured: see authorizer.class.name.",
        ));
    }
    call.authorize_cluster(operation).map_err(|denied| (denied, denied.message()))
}

/// An ACL filter in wire format.
pub(crate) struct WireFilter<'a> {
    pub resource_type: i8,
    pub resource_name: &'a Option<Cow<'a, str>>,
    pub pattern_type: i8,
    pub principal: &'a Option<Cow<'a, str>>,
    pub host: &'a Option<Cow<'a, str>>,
    pub operation: i8,
    pub permission: i8,
}

impl WireFilter<'_> {
    pub(crate) fn parse(&self) -> Result<AclFilter, CoordError> {
        fn parse_field<T>(number: i8, from_wire: fn(i8) -> Option<T>) -> Result<Option<T>, CoordError> {
            let unknown = || {
                CoordError::InvalidRequest(
                    "The AclBindingFilter must not contain UNKNOWN elements.".to_owned(),
                )
            };
            if number == ANY { Ok(None) } else { from_wire(number).map(Some).ok_or_else(unknown) }
        }
        let text = |text: &Option<Cow<'_, str>>| text.as_deref().map(str::to_owned);
        let pattern = PatternFilter::from_wire(self.pattern_type).ok_or_else(|| {
            CoordError::InvalidRequest(format!("Invalid patternType {}", self.pattern_type))
        })?;
        Ok(AclFilter {
            resource_type: parse_field(self.resource_type, ResourceType::from_wire)?,
            resource_name: text(self.resource_name),
            pattern,
            principal: text(self.principal),
            host: text(self.host),
            operation: parse_field(self.operation, Operation::from_wire)?,
            permission: parse_field(self.permission, Permission::from_wire)?,
        })
    }
}
