//! The blocks of a section of the manual.

use std::fs;

use quorate_tests::tree;

pub(super) struct Recipe {
    /// The commands of the administrator.
    pub(super) setup: String,
    /// The last command, which starts the program.
    pub(super) start: String,
    /// The content of `application.properties`; empty unless it is for Spring.
    pub(super) properties: String,
}

impl Recipe {
    pub(super) fn is_grpc(&self) -> bool {
        self.start.contains("GRPC_XDS_BOOTSTRAP")
    }

    pub(super) fn read(page: &str, heading: &str) -> Self {
        let text = fs::read_to_string(tree::root().join("docs/guides").join(page)).unwrap();
        let (_, rest) = text.split_once(&format!("# {heading}\n")).expect(heading);
        let section = rest.split("\n#").next().unwrap();
        let block = |language: &str| {
            let (_, rest) = section.split_once(&format!("```{language}\n"))?;
            Some(rest.split_once("```")?.0)
        };
        let commands = block("console").expect(heading).replace("$ ", "");
        let commands = commands.replace("\\\n", "");
        let (setup, start) = commands.trim_end().rsplit_once('\n').unwrap();
        Self {
            setup: setup.to_owned(),
            start: start.to_owned(),
            properties: block("properties").unwrap_or_default().to_owned(),
        }
    }
}
