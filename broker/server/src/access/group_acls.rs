//! `Group:` ACLs on a node that has no groups claim.

use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use coord::security::principal::GROUP_PREFIX;

use crate::shard::Shard;

const LOGGER: &str = "broker::security::authorize";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this node reads groups from tokens, or an ACL names a group.
pub(super) fn are_in_use(shard: &Shard) -> bool {
    shard.config().sasl_oauthbearer_groups_claim_name.is_some()
        || shard.image().security().acls.iter().any(|entry| entry.principal.starts_with(GROUP_PREFIX))
}

/// Warns once if such an ACL exists or is added later. Runs on shard 0.
pub(super) async fn warn_if_claim_is_missing(shard: Rc<Shard>) {
    let config = shard.config();
    if config.sasl_oauthbearer_jwks_endpoint_url.is_none()
        || config.sasl_oauthbearer_groups_claim_name.is_some()
    {
        return;
    }
    let mut checked = None;
    while !shard.is_closing.get() {
        {
            let image = shard.image();
            let acls = &image.security().acls;
            if checked.replace(acls.revision()) != Some(acls.revision())
                && let Some(entry) = acls.iter().find(|entry| entry.principal.starts_with(GROUP_PREFIX))
            {
                broker_log::warn!(
                    principal = entry.principal,
                    "this node applies every Group: DENY to all OAuth clients, and no Group: ALLOW; set sasl.oauthbearer.groups.claim.name"
                );
                return;
            }
        }
        runtime::sleep(CHECK_INTERVAL).await;
    }
}
