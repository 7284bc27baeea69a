//! The progress of `migrate finish`, which is appended to each of its errors.

use crate::ctl::CtlError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cutover {
    /// The target topics are still copies.
    NotStarted,
    /// The request was sent, and may have been applied to any of the topics.
    Requested,
    /// The target topics accept producers, and nothing more is copied.
    Done,
    /// Another run of `finish` switched the topics, which the error already states.
    DoneElsewhere,
}

impl Cutover {
    /// Adds this state to `error`, and keeps its exit code.
    pub(crate) fn annotate(self, error: CtlError) -> CtlError {
        let outcome = match self {
            Cutover::NotStarted => "no topics were switched by this run",
            Cutover::Requested => "some topics may have been switched: check with 'brokerctl migrate status'",
            Cutover::Done if error.is_stdout_closed() => return error,
            Cutover::Done => "the copied topics were switched",
            Cutover::DoneElsewhere => return error,
        };
        CtlError::WithOutcome { cause: Box::new(error), outcome }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientError;

    #[test]
    fn an_error_states_the_outcome_and_keeps_its_exit_code_and_hint() {
        for (cutover, outcome) in [
            (Cutover::NotStarted, "; no topics were switched"),
            (Cutover::Requested, "; some topics may have been switched"),
            (Cutover::Done, "; the copied topics were switched"),
        ] {
            let error =
                cutover.annotate(ClientError::NoSuchTopic { name: "a".to_owned(), nearest: None }.into());
            assert!(error.to_string().starts_with(&format!("topic 'a' does not exist{outcome}")), "{error}");
            assert_eq!((error.exit_code(), error.hint().is_some()), (4, true));
        }
    }
}
