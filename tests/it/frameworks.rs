//! Spring, grpc-java and go-kit on a closed cluster, with the commands and the settings of the manual.
//!
//! A caller calls `orders` while the instance `old` is replaced by `new`, and the first member dies.

mod deployment;
mod recipe;

use deployment::deploy;
use recipe::Recipe;

macro_rules! frameworks {
    ($($name:ident: $page:literal, $heading:literal;)+) => {$(
        #[tokio::test]
        #[ignore = "long: clients"]
        async fn $name() {
            deploy(stringify!($name), &Recipe::read($page, $heading)).await;
        }
    )+};
}

// Each name is that of a folder with its program.
frameworks! {
    spring_4_consul: "consul-programs.md", "Spring Cloud Consul";
    spring_3_consul: "consul-programs.md", "Spring Cloud Consul";
    spring_4_eureka: "from-eureka.md", "Spring Cloud Netflix";
    spring_3_eureka: "from-eureka.md", "Spring Cloud Netflix";
    grpc_java: "xds.md", "grpc-java";
    go_kit: "consul-programs.md", "Go";
}
