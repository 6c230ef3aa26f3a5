//! The services and keys of the demo.

/// A service of the shop.
#[derive(Debug)]
pub(super) struct Service {
    pub(super) name: &'static str,
    pub(super) team: &'static str,
    /// The version of each instance.
    pub(super) versions: &'static [&'static str],
    /// The services that it watches.
    pub(super) uses: &'static [&'static str],
}

pub(super) const SERVICES: [Service; 7] = [
    Service {
        name: "storefront",
        team: "web",
        versions: &["5.2.0", "5.2.0", "5.2.0"],
        uses: &["cart", "catalog", "checkout"],
    },
    Service {
        name: "checkout",
        team: "orders",
        versions: &["3.8.1", "3.8.1", "3.9.0"],
        uses: &["cart", "inventory", "payments", "shipping"],
    },
    Service {
        name: "payments",
        team: "orders",
        versions: &["2.0.4", "2.0.4", "2.1.0"],
        uses: &[],
    },
    Service {
        name: "cart",
        team: "web",
        versions: &["1.6.2", "1.6.2"],
        uses: &["catalog"],
    },
    Service {
        name: "catalog",
        team: "products",
        versions: &["4.0.0", "4.0.0", "4.0.0", "4.0.0"],
        uses: &["inventory"],
    },
    Service {
        name: "inventory",
        team: "products",
        versions: &["1.2.7", "1.2.7"],
        uses: &[],
    },
    Service {
        name: "shipping",
        team: "orders",
        versions: &["0.9.3", "0.9.3"],
        uses: &["inventory"],
    },
];

/// Services with their minimum of available instances. The failing instance takes `payments` below its minimum.
pub(super) const MINIMUMS: [(&str, u32); 2] = [("payments", 3), ("checkout", 2)];

/// The id of the instance whose check begins to fail.
pub(super) const FAILING: &str = "payments-3";

/// The service and the id of the instance that is drained.
pub(super) const DRAINED: (&str, &str) = ("catalog", "catalog-4");

/// The key of the lock, and its holder.
pub(super) const LOCK: (&str, &str) = ("shop/locks/stock-import", "inventory-1");

/// Writes in their order: key, value and comment.
pub(super) const KEYS: [(&str, &str, &str); 7] = [
    ("shop/db/host", "db-1.internal", "first deployment"),
    ("shop/db/pool", "20", "first deployment"),
    ("shop/features/gift-cards", "false", "first deployment"),
    (
        "shop/payments.toml",
        "provider = \"bank\"\ncurrency = \"EUR\"\ntimeout_ms = 2000\nretries = 2\n",
        "first deployment",
    ),
    ("shop/db/pool", "50", "for the sale"),
    ("shop/features/gift-cards", "true", "launch gift cards"),
    (
        "shop/payments.toml",
        "provider = \"bank\"\ncurrency = \"EUR\"\ntimeout_ms = 500\nretries = 2\n",
        "fail faster",
    ),
];
