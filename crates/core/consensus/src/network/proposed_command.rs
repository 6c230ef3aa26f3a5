//! Commands on their way to the log, with the traces that they belong to.

use bytes::Bytes;
use quorate_proto::peer as pb;
use quorate_trace::TraceContext;
use tracing::Span;

/// An encoded command to be proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposedCommand {
    /// The command.
    pub bytes: Bytes,
    /// The span that proposes it, if that is exported.
    pub trace: Option<TraceContext>,
}

/// Commands that are forwarded, with open spans for those that are traced.
pub(crate) struct ForwardedCommands {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) traced: Vec<pb::TracedCommand>,
    /// They end when this is dropped.
    pub(crate) spans: Vec<Span>,
}

/// The commands of a request from another member.
pub(crate) fn received(commands: Vec<Bytes>, traced: &[pb::TracedCommand]) -> Vec<ProposedCommand> {
    let mut commands: Vec<ProposedCommand> = commands.into_iter().map(ProposedCommand::from).collect();
    for pb::TracedCommand { command, context } in traced {
        let command = usize::try_from(*command).ok().and_then(|index| commands.get_mut(index));
        if let Some(command) = command {
            command.trace = context.parse().ok();
        }
    }
    commands
}

// === impl ProposedCommand ===

impl From<Bytes> for ProposedCommand {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, trace: None }
    }
}

// === impl ForwardedCommands ===

impl ForwardedCommands {
    pub(crate) fn new(commands: Vec<ProposedCommand>) -> Self {
        let mut traced = Vec::new();
        let mut spans = Vec::new();
        for (index, trace) in (0..).zip(commands.iter().map(|command| command.trace.as_ref())) {
            let span = trace.map(TraceContext::forward_span);
            if let Some(context) = span.as_ref().and_then(TraceContext::of) {
                let context = context.to_string();
                traced.push(pb::TracedCommand {
                    command: index,
                    context,
                });
            }
            spans.extend(span);
        }
        Self {
            commands: commands.into_iter().map(|command| command.bytes).collect(),
            traced,
            spans,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_contexts_belong_to_their_commands() {
        let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let traced = |command, context: &str| pb::TracedCommand {
            command,
            context: context.to_owned(),
        };
        let commands = vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")];
        let received = received(
            commands,
            &[traced(1, context), traced(0, "invalid"), traced(7, context)],
        );
        assert_eq!(received[0].trace, None);
        assert_eq!(received[1].trace, context.parse().ok());
        assert!(received[1].trace.is_some());
    }
}
