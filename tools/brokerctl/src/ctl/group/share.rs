//! Group lookup for the commands that require a share group.

use crate::client::{Client, GroupDescription};
use crate::ctl::CtlError;

/// `None` if the id is unused. A group of another type is an error.
pub(crate) fn find_share_group(client: &mut Client, id: &str) -> Result<Option<GroupDescription>, CtlError> {
    if id.is_empty() {
        return Err(CtlError::Usage("the id of a share group must not be empty".to_owned()));
    }
    match client.find_group(id)? {
        Some(group) if !group.is_share() => {
            Err(CtlError::Rejected(format!("group '{id}' is a {} group, not a share group", group.kind)))
        }
        group => Ok(group),
    }
}
