//! The state of the sync for operators: the log of problems, readiness and metrics.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt::Write as _,
    rc::Rc,
};

use quorate_client::model::ServiceName;

use crate::problem::{Problem, Reason};

/// The reported problems of one service. A service can have the same mistake in each of 10,000 instances.
const PROBLEMS_PER_SERVICE_MAX: usize = 10;

#[derive(Default)]
pub(crate) struct Report {
    scopes: Vec<Rc<Scope>>,
}

/// One direction of one namespace, or the connections.
#[derive(Default)]
pub(crate) struct Scope {
    direction: &'static str,
    namespace: String,
    is_current: Cell<bool>,
    writes: Cell<usize>,
    /// The number of synced instances of each service that has any.
    instances: RefCell<BTreeMap<ServiceName, usize>>,
    /// The problems of each service, and those of the whole scope.
    problems: RefCell<BTreeMap<Option<ServiceName>, Vec<Problem>>>,
}

/// The name, type, help text and value of a metric.
type Metric = (&'static str, &'static str, &'static str, fn(&Scope) -> usize);

const METRICS: [Metric; 4] = [
    (
        "current",
        "gauge",
        "Whether the sync knows the current state of both sides.",
        |scope| scope.is_current().into(),
    ),
    ("services", "gauge", "Services with synced instances.", |scope| {
        scope.instances.borrow().len()
    }),
    (
        "instances",
        "gauge",
        "Instances that the sync keeps on the other side.",
        |scope| scope.instances.borrow().values().sum(),
    ),
    (
        "writes_total",
        "counter",
        "Successful writes of instances and objects.",
        |scope| scope.writes.get(),
    ),
];

impl Report {
    pub(crate) fn add(&mut self, direction: &'static str, namespace: &str) -> Rc<Scope> {
        let scope = Rc::new(Scope {
            direction,
            namespace: namespace.to_owned(),
            ..Scope::default()
        });
        self.scopes.push(Rc::clone(&scope));
        scope
    }

    /// A line for each reason why the sync is not ready.
    pub(crate) fn unreadiness(&self) -> String {
        let mut text = String::new();
        for scope in self.scopes.iter().filter(|scope| !scope.is_current()) {
            match scope.problems.borrow().get(&None) {
                Some(problems) => text.extend(problems.iter().map(|problem| scope.line(None, problem))),
                None => text.extend([&scope.subject(None), ": not current\n"]),
            }
        }
        let current = self.scopes.iter().filter(|scope| scope.is_current());
        text.extend(current.filter_map(|scope| scope.first_denial()));
        text
    }

    /// A line for each problem.
    pub(crate) fn problems(&self) -> String {
        let mut text = String::new();
        for scope in &self.scopes {
            for (service, problems) in scope.problems.borrow().iter() {
                text.extend(problems.iter().map(|problem| scope.line(service.as_ref(), problem)));
            }
        }
        text
    }

    /// The metrics in the text format of Prometheus. No label value needs escaping.
    pub(crate) fn metrics(&self) -> String {
        let mut text = String::new();
        let header = |name: &str, kind: &str, help: &str| {
            format!("# HELP quorate_kubernetes_{name} {help}\n# TYPE quorate_kubernetes_{name} {kind}\n")
        };
        let labels = |scope: &Scope| format!("direction=\"{}\",namespace=\"{}\"", scope.direction, scope.namespace);
        for (name, kind, help, value) in METRICS {
            text += &header(name, kind, help);
            for scope in self.scopes.iter().filter(|scope| !scope.namespace.is_empty()) {
                let _ = writeln!(text, "quorate_kubernetes_{name}{{{}}} {}", labels(scope), value(scope));
            }
        }
        text += &header(
            "problems",
            "gauge",
            "Things that the sync currently skips or cannot do.",
        );
        for scope in &self.scopes {
            let labels = labels(scope);
            let problems = scope.problems.borrow();
            for (reason, name) in Reason::ALL {
                let count = problems
                    .values()
                    .flatten()
                    .filter(|problem| problem.reason == reason)
                    .count();
                let _ = writeln!(
                    text,
                    "quorate_kubernetes_problems{{{labels},reason=\"{name}\"}} {count}"
                );
            }
        }
        text
    }
}

impl Scope {
    pub(crate) fn is_current(&self) -> bool {
        self.is_current.get()
    }

    pub(crate) fn set_current(&self, is_current: bool) {
        if !self.is_current.replace(is_current) && is_current {
            tracing::info!("{}: current", self.subject(None));
        }
    }

    pub(crate) fn count_writes(&self, writes: usize) {
        self.writes.set(self.writes.get().saturating_add(writes));
    }

    pub(crate) fn set_instances(&self, service: &ServiceName, count: usize) {
        match count {
            0 => self.instances.borrow_mut().remove(service),
            _ => self.instances.borrow_mut().insert(service.clone(), count),
        };
    }

    /// Replaces the problems of a service or of the whole scope. Logs the new problems, and returns them.
    pub(crate) fn set_problems(&self, service: Option<&ServiceName>, mut problems: Vec<Problem>) -> Vec<Problem> {
        let mut all = self.problems.borrow_mut();
        let mut logged = all.remove(&service.cloned()).unwrap_or_default();
        if problems.is_empty() {
            if !logged.is_empty() {
                tracing::info!("{}: no more problems", self.subject(service));
            }
            return problems;
        }
        problems.truncate(PROBLEMS_PER_SERVICE_MAX);
        problems.shrink_to_fit();
        // Each logged problem stands for one current problem, so that two unavailable sides are both logged.
        let mut new: Vec<&Problem> = problems.iter().collect();
        for is_same in [Problem::eq, Problem::repeats] {
            new.retain(|problem| {
                let index = logged.iter().position(|old| is_same(old, problem));
                index.map(|index| logged.swap_remove(index)).is_none()
            });
        }
        for Problem { reason, message } in &new {
            tracing::warn!(reason = reason.as_str(), "{}: {message}", self.subject(service));
        }
        let new = new.into_iter().cloned().collect();
        all.insert(service.cloned(), problems);
        new
    }

    /// Forgets the state of a worker that has ended.
    pub(crate) fn clear(&self) {
        self.is_current.set(false);
        self.instances.borrow_mut().clear();
        self.problems.borrow_mut().clear();
    }

    /// The line of a denied request. A missing permission usually affects all services alike.
    fn first_denial(&self) -> Option<String> {
        self.problems.borrow().iter().find_map(|(service, problems)| {
            let denied = problems.iter().find(|problem| problem.reason == Reason::Denied)?;
            Some(self.line(service.as_ref(), denied))
        })
    }

    fn subject(&self, service: Option<&ServiceName>) -> String {
        match service {
            Some(service) => format!("{} {}/{service}", self.direction, self.namespace),
            None => format!("{} {}", self.direction, self.namespace).trim_end().to_owned(),
        }
    }

    fn line(&self, service: Option<&ServiceName>, problem: &Problem) -> String {
        format!(
            "{}: {}: {}\n",
            self.subject(service),
            problem.reason.as_str(),
            problem.message
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{MANUAL, name};

    #[test]
    fn a_problem_is_logged_once_and_counted_while_it_lasts() {
        let mut report = Report::default();
        let (scope, web) = (report.add("export", "shop"), name("web"));
        let problems = |attempt| {
            vec![
                Problem::new(Reason::Foreign, "taken"),
                Problem::new(Reason::Unavailable, attempt),
            ]
        };
        assert_eq!(scope.set_problems(Some(&web), problems("first")).len(), 2);
        assert_eq!(scope.set_problems(Some(&web), problems("second")), []);
        let series = "quorate_kubernetes_problems{direction=\"export\",namespace=\"shop\",reason=\"foreign\"}";
        assert!(report.metrics().contains(&format!("{series} 1\n")));
        assert!(report.problems().starts_with("export shop/web: foreign: taken\n"));
        scope.set_problems(Some(&web), Vec::new());
        assert!(report.metrics().contains(&format!("{series} 0\n")));
        assert_eq!(scope.set_problems(Some(&web), problems("third")).len(), 2);
    }

    #[test]
    fn second_unavailable_source_is_logged_with_its_own_message() {
        let scope = Report::default().add("export", "shop");
        let [services, slices] = ["services", "slices"].map(|text| Problem::new(Reason::Unavailable, text));
        scope.set_problems(None, vec![slices.clone()]);
        assert_eq!(scope.set_problems(None, vec![services.clone(), slices]), [services]);
    }

    #[test]
    fn readiness_depends_on_scopes_and_denials_and_not_on_skipped_services() {
        let mut report = Report::default();
        let scope = report.add("import", "shop");
        scope.set_problems(Some(&name("web")), vec![Problem::new(Reason::NoPorts, "none")]);
        assert_eq!(report.unreadiness(), "import shop: not current\n");
        scope.set_current(true);
        assert_eq!(report.unreadiness(), "");
        scope.set_problems(Some(&name("db")), vec![Problem::new(Reason::Denied, "no rule")]);
        assert_eq!(report.unreadiness(), "import shop/db: denied: no rule\n");
        scope.set_problems(Some(&name("db")), Vec::new());
        assert_eq!(report.unreadiness(), "");
    }

    #[test]
    fn manual_lists_every_metric_and_reason() {
        for line in Report::default().metrics().lines() {
            let metric = line.split(' ').nth(2).unwrap();
            assert!(MANUAL.contains(&format!("`{metric}`")), "{metric}");
        }
        for (_, reason) in Reason::ALL {
            assert!(MANUAL.contains(&format!("`{reason}`")), "{reason}");
        }
    }
}
