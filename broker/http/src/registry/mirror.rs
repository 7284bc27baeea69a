//! Runs the schema jobs of mirrors.

use broker_engine::mirror::sync::{SchemaJob, SchemaOutcome};
use broker_server::security::Session;
use bytes::Bytes;
use coord::names::{FOREIGN_SCHEMAS_TOPIC, SCHEMAS_TOPIC};
use schemas::registry::{Record, SourceLog, State};

use crate::access::{Caller, Port, TrafficClass};
use crate::schema_store::Freshness;
use crate::state::Admin;

/// The size at which a write is closed.
const WRITE_BYTES: usize = 256 << 10;

pub(super) async fn run(admin: &Admin, job: SchemaJob) -> Result<SchemaOutcome, String> {
    let (store, mut outcome) = (&admin.schemas, SchemaOutcome::default());
    let caller = Caller {
        traffic: TrafficClass::Other,
        session: Session::for_node(),
        port: Port::Registry,
        policy: Some(admin.logins.policy().await),
        audited: Default::default(),
    };
    store.sync(Freshness::Current).await.map_err(|error| error.to_string())?;
    let (source, contexts) = match job {
        SchemaJob::SkipIds(contexts) => {
            let mut decide = |state: &State| Ok(state.skip_ids(&contexts));
            return store
                .write(&caller, &mut decide)
                .await
                .map(|()| outcome)
                .map_err(|error| error.to_string());
        }
        SchemaJob::Import { log, foreign_log, contexts } => {
            let limit = store.memory_bytes_max;
            let loaded = tokio::task::spawn_blocking(move || load(&log, foreign_log.as_deref(), limit));
            (loaded.await.map_err(|error| error.to_string())??, contexts)
        }
    };
    let mut pending_before = usize::MAX;
    loop {
        let (mut pending, mut count) = (0, 0);
        let mut decide = |state: &State| {
            let (mut records, mut bytes) = (Vec::new(), 0);
            (outcome.other_contexts, outcome.conflicts) = Default::default();
            for (context, changes) in source.changes_for(state) {
                match changes {
                    Ok(changes) if contexts.contains(&context) => records.extend(changes),
                    Ok(_) => outcome.other_contexts.push(context),
                    Err(conflict) => outcome.conflicts.push(format!(
                        "{conflict}. If no record needs the local version, pause the mirror and delete it permanently"
                    )),
                }
            }
            let fits = |record: &&Record| {
                let size = record.to_line().len();
                bytes += size;
                bytes == size || bytes <= WRITE_BYTES
            };
            (pending, count) = (records.len(), records.iter().take_while(fits).count());
            records.truncate(count);
            Ok(records)
        };
        store.write(&caller, &mut decide).await.map_err(|error| error.to_string())?;
        if count == 0 {
            return Ok(outcome);
        }
        if pending >= std::mem::replace(&mut pending_before, pending) {
            return Err("imported records differ from the source's after they are stored".to_owned());
        }
        outcome.records += count;
    }
}

fn load(log: &[Bytes], foreign_log: Option<&[Bytes]>, memory_bytes_max: usize) -> Result<SourceLog, String> {
    let replay = |name: &str, chunks: &[Bytes]| {
        let mut source = SourceLog::default();
        let replayed = chunks.iter().try_for_each(|chunk| source.replay_batches(chunk, memory_bytes_max));
        replayed.map_err(|error| format!("{name}: {error}"))?;
        source.check(name).map(|()| source)
    };
    let mut source = replay(SCHEMAS_TOPIC, log)?;
    if let Some(chunks) = foreign_log {
        let merged = source.merge(replay(FOREIGN_SCHEMAS_TOPIC, chunks)?);
        merged.map_err(|error| {
            format!("{FOREIGN_SCHEMAS_TOPIC} conflicts with the source's own registry: {error}")
        })?;
    }
    Ok(source)
}
