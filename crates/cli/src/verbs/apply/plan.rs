//! Decides what `apply` changes. It does no I/O.

use std::collections::BTreeMap;

use quorate_model::{ObjectName, RoleName};
use similar::{ChangeTag, TextDiff};

use super::{
    cluster::Cluster,
    definition::Definition,
    files::{Files, table_of},
};
use crate::{args::ApplyArgs, output::StepView};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    /// Only records the source.
    Adopt,
    Remove,
    /// Only appears in the plan.
    Keep,
}

#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) action: Action,
    pub(super) object: &'a ObjectName,
    before: Option<&'a Definition>,
    pub(super) after: Option<&'a Definition>,
    /// Whether the source of the files becomes that of the object.
    pub(super) is_claimed: bool,
    note: String,
}

/// The steps in their order. Fails if the cluster would refuse one of them, as far as that is known.
pub(super) fn steps<'a>(files: &'a Files, cluster: &'a Cluster, args: &ApplyArgs) -> Result<Vec<Step<'a>>, String> {
    let mut steps = Vec::new();
    for (object, (definition, place)) in &files.objects {
        let step = step_to(object, definition, files, cluster, args);
        steps.extend(step.map_err(|problem| format!("{place}: {problem}"))?);
    }
    // In reverse, so that an issuer goes before its roles.
    let created = cluster
        .sources
        .iter()
        .rev()
        .filter(|(_, source)| **source == files.source);
    for (object, _) in created.filter(|(object, _)| !files.objects.contains_key(object)) {
        let before = cluster.definitions.get(object);
        let (action, after, note) = if args.prune {
            (Action::Remove, None, "")
        } else {
            (Action::Keep, before, "it is in no file, and --prune would remove it")
        };
        steps.push(Step {
            action,
            object,
            before,
            after,
            is_claimed: false,
            note: note.to_owned(),
        });
    }
    check_roles(&steps, files, cluster)?;
    if let Some(step) = (steps.iter()).find(|it| it.after.is_none() && cluster.with_blocks.contains(it.object)) {
        return Err(format!(
            "the {} has blocked subjects, which another name would admit: unblock them, or use `quorate issuer delete`",
            step.object
        ));
    }
    Ok(steps)
}

/// The step that gives an object its definition, if it needs one.
fn step_to<'a>(
    object: &'a ObjectName,
    definition: &'a Definition,
    files: &Files,
    cluster: &'a Cluster,
    args: &ApplyArgs,
) -> Result<Option<Step<'a>>, String> {
    let permission = object.permission();
    if !cluster.allows(&permission) {
        return Err(format!(
            "the {object} needs the permission `{permission}`, which this token lacks"
        ));
    }
    let before = cluster.definitions.get(object);
    let after = Some(definition).filter(|it| !it.is_empty());
    let source = cluster.sources.get(object);
    let is_own = source == Some(&files.source);
    let adopts = source.map_or(args.adopt, |source| args.adopt_from.as_ref() == Some(source));
    if let Some(other) = source.filter(|_| !is_own && before != after && !adopts) {
        return Err(format!(
            "the {object} belongs to the source {other}: change it there, or use --adopt-from {other}"
        ));
    }
    let is_claimed = after.is_some() && !is_own && (before.is_none() || adopts);
    let note = match source {
        Some(other) if !is_own && adopts => format!("it is taken over from the source {other}"),
        Some(other) if !is_own => format!("it belongs to the source {other}, which can remove it"),
        None if after.is_some() && !is_claimed => {
            "it has no source, so --prune never removes it: see --adopt".to_owned()
        }
        Some(_) | None => String::new(),
    };
    let action = match (before, after) {
        (None, Some(_)) => Action::Create,
        (Some(_), None) => Action::Remove,
        (Some(_), Some(_)) if before != after => Action::Change,
        _ if is_claimed => Action::Adopt,
        _ if !note.is_empty() => Action::Keep,
        _ => return Ok(None),
    };
    Ok(Some(Step {
        action,
        object,
        before,
        after,
        is_claimed,
        note,
    }))
}

/// Fails unless each role that an issuer or a token has exists after the steps.
fn check_roles(steps: &[Step<'_>], files: &Files, cluster: &Cluster) -> Result<(), String> {
    let mut result: BTreeMap<_, _> = cluster.definitions.iter().map(|(name, it)| (name, Some(it))).collect();
    result.extend(steps.iter().map(|step| (step.object, step.after)));
    let is_missing = |role: &RoleName| {
        let found = result.get(&ObjectName::Role(role.clone()));
        *role != RoleName::admin() && found.is_none_or(Option::is_none)
    };
    for (object, definition) in &result {
        if let Some(Definition::Issuer(issuer)) = definition
            && let Some(role) = issuer.named_roles().find(is_missing)
        {
            let place = files
                .objects
                .get(object)
                .map_or_default(|(_, place)| format!("{place}: "));
            return Err(format!(
                "{place}the {object} gives the role {role}, which would not exist"
            ));
        }
    }
    match cluster.roles_of_tokens.iter().find(|role| is_missing(role)) {
        Some(role) => Err(format!(
            "cannot remove the role {role}: first revoke the tokens that have it"
        )),
        None => Ok(()),
    }
}

impl Step<'_> {
    pub(super) fn view(&self) -> StepView {
        let text = |definition: Option<&Definition>| definition.map_or_default(|it| table_of(self.object, it).0);
        let before = text(self.before);
        let after = text(self.after);
        let diff = TextDiff::from_lines(&before, &after);
        let changes = diff.iter_all_changes().filter(|it| it.tag() != ChangeTag::Equal);
        let changes = changes.filter(|it| !it.value().trim().is_empty());
        StepView {
            action: match self.action {
                Action::Create => "create",
                Action::Change => "change",
                Action::Adopt => "adopt",
                Action::Remove => "remove",
                Action::Keep => "keep",
            },
            object: self.object.to_string(),
            note: self.note.clone(),
            lines: changes
                .map(|it| format!("{} {}", it.tag(), it.value().trim_end()))
                .collect(),
        }
    }
}
