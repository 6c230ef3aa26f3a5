//! The cases, and the traffic that the manual promises for each.

use std::collections::BTreeMap;

pub(super) const COMPANION_PORT: u16 = 80;
pub(super) const SUBJECT_PORT: u16 = 81;
pub(super) const METRICS_PORT: u16 = 9_090;

/// The API that registers the subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    Native,
    ConsulAgent,
    ConsulCatalog,
    Eureka,
}

/// The weights and the ports of the subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Plain,
    Weight(u32),
    /// `Passing` and `Warning` of Consul.
    Weights(u32, u32),
    NoPort,
    CheckPort,
    OnlyCheckPort,
    MetricsPort,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Passing,
    Warning,
    Critical,
    NodeWarning,
    NodeCritical,
    Drained,
    Maintenance,
    Lapsed,
    Suspect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Override {
    Absent,
    Weight(u32),
    VersionWeight(u32),
    Disable,
    VersionDisable,
    ZoneOut,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) writer: Writer,
    pub(super) shape: Shape,
    pub(super) state: State,
    pub(super) overridden: Override,
    /// Whether the companion is a standby copy.
    pub(super) has_standby: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    Grpc,
    Http,
    Xds,
    Srv(Domain),
    A(Domain),
    Consul,
    Eureka,
    Mirror,
    Export,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Domain {
    Quorate,
    Consul,
}

/// The weight of each port that gets traffic, and whether its instance warns. The port 0 stands for no port.
#[derive(Debug, Default)]
pub(super) struct Shares(BTreeMap<u16, (u32, bool)>);

/// The service of a case.
pub(super) fn name(number: u8) -> String {
    format!("case-{number}")
}

impl Case {
    /// All combinations that the writer can express.
    pub(super) fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        for writer in [
            Writer::Native,
            Writer::ConsulAgent,
            Writer::ConsulCatalog,
            Writer::Eureka,
        ] {
            for shape in writer.shapes() {
                for state in writer.states() {
                    for overridden in Override::ALL {
                        cases.extend([false, true].map(|has_standby| Self {
                            writer,
                            shape,
                            state,
                            overridden,
                            has_standby,
                        }));
                    }
                }
            }
        }
        cases
    }

    /// The result for all readers, and then the exceptions from the table in docs/reference/traffic.md.
    pub(super) fn expected(self, reader: Reader) -> Shares {
        let warns = matches!(self.state, State::Warning | State::NodeWarning);
        let is_up = warns || self.state == State::Passing || self.state == State::Suspect && !self.has_standby;
        let weight = match (self.overridden, self.shape) {
            _ if !is_up => 0,
            (Override::Disable | Override::VersionDisable | Override::ZoneOut, _) | (_, Shape::OnlyCheckPort) => 0,
            (Override::Weight(weight) | Override::VersionWeight(weight), _) | (_, Shape::Weight(weight)) => weight,
            (_, Shape::Weights(passing, warning)) => 100 * if warns { warning } else { passing },
            _ => 100,
        };
        let has_port = self.shape != Shape::NoPort;
        let fails_over = (weight == 0 || !has_port) && reader != Reader::Mirror;
        let mut shares = vec![(COMPANION_PORT, 100 * u32::from(!self.has_standby || fails_over), false)];

        let warns = warns && matches!(reader, Reader::Grpc | Reader::Http | Reader::Consul | Reader::Mirror);
        if has_port || matches!(reader, Reader::A(_)) {
            shares.push((SUBJECT_PORT, weight, warns));
        } else if !matches!(reader, Reader::Xds | Reader::Eureka | Reader::Export) {
            shares.push((0, weight, warns));
        }
        if self.shape == Shape::MetricsPort && matches!(reader, Reader::Srv(Domain::Quorate) | Reader::Export) {
            shares.push((METRICS_PORT, weight, warns));
        }
        let max = if matches!(reader, Reader::A(_) | Reader::Export) {
            1
        } else {
            u32::MAX
        };
        shares
            .into_iter()
            .map(|(port, weight, warns)| (port, weight.min(max), warns))
            .collect()
    }
}

impl Writer {
    fn shapes(self) -> Vec<Shape> {
        let weights = [Shape::Plain, Shape::Weight(0), Shape::Weight(5), Shape::Weight(140)];
        let of_consul = [
            Shape::Plain,
            Shape::Weights(10, 2),
            Shape::Weights(3, 0),
            Shape::Weights(1_000, 1),
            Shape::NoPort,
        ];
        match self {
            Self::Native => [
                &weights[..],
                &[Shape::CheckPort, Shape::OnlyCheckPort, Shape::MetricsPort],
            ]
            .concat(),
            Self::ConsulAgent | Self::ConsulCatalog => of_consul.into(),
            Self::Eureka => weights.into(),
        }
    }

    fn states(self) -> Vec<State> {
        let common = [
            State::Passing,
            State::Critical,
            State::NodeWarning,
            State::NodeCritical,
            State::Drained,
        ];
        let own: &[State] = match self {
            Self::Native => &[State::Warning, State::Lapsed, State::Suspect],
            Self::ConsulAgent => &[State::Warning, State::Maintenance, State::Lapsed, State::Suspect],
            Self::ConsulCatalog => &[State::Warning],
            Self::Eureka => &[State::Maintenance, State::Lapsed, State::Suspect],
        };
        [&common, own].concat()
    }
}

impl Override {
    const ALL: [Self; 7] = [
        Self::Absent,
        Self::Weight(0),
        Self::Weight(250),
        Self::VersionWeight(5),
        Self::Disable,
        Self::VersionDisable,
        Self::ZoneOut,
    ];
}

impl Reader {
    pub(super) const OF_MEMBERS: [Self; 10] = [
        Self::Grpc,
        Self::Http,
        Self::Xds,
        Self::Srv(Domain::Quorate),
        Self::Srv(Domain::Consul),
        Self::A(Domain::Quorate),
        Self::A(Domain::Consul),
        Self::Consul,
        Self::Eureka,
        Self::Mirror,
    ];
}

impl Shares {
    pub(super) fn ports(&self) -> Vec<u16> {
        self.0.keys().copied().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the same ports get traffic, and no share differs by more than 2 % of its size: SRV records are rounded.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let total = |shares: &Self| f64::from(shares.0.values().map(|(weight, _)| weight).sum::<u32>());
        let ratio = |one: u32, another: u32| f64::from(one) / total(self) / (f64::from(another) / total(other));
        let mut pairs = self.0.values().zip(other.0.values());
        self.0.keys().eq(other.0.keys())
            && pairs.all(|(one, another)| one.1 == another.1 && (0.98..1.02).contains(&ratio(one.0, another.0)))
    }
}

impl FromIterator<(u16, u32, bool)> for Shares {
    fn from_iter<I: IntoIterator<Item = (u16, u32, bool)>>(ports: I) -> Self {
        let used = ports.into_iter().filter(|(_, weight, _)| *weight > 0);
        Self(used.map(|(port, weight, warns)| (port, (weight, warns))).collect())
    }
}
