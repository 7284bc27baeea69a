use crate::api::call::{Answer, Call, Refusal};

pub async fn handle(_call: Call) -> Answer {
    Err(Refusal::new("unfinished"))
}
