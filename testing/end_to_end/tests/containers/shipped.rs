//! Reads the Containerfile and the Compose files in `deploy/container`, so that the tests run what
//! is shipped. Understands only the syntax that those files use.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::engine::{Engine, Run};

/// One target of the Containerfile.
pub struct Image {
    pub entry_point: Vec<String>,
    pub health_check: Vec<String>,
    pub user: String,
    pub environment: Vec<(String, String)>,
    pub volumes: Vec<String>,
    /// Where the program is.
    pub program: String,
    pub has_shell: bool,
    /// Empty directories and their owners.
    pub directories: Vec<(String, u32)>,
    /// Targets and the symbolic links to them.
    pub links: Vec<(String, String)>,
    /// Executable files and their text.
    pub scripts: Vec<(String, String)>,
}

fn read(name: &str) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/container");
    std::fs::read_to_string(directory.join(name)).expect(name)
}

pub fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

impl Image {
    /// Without a name, the last stage.
    pub fn read(target: Option<&str>) -> Image {
        let file = read("Containerfile").replace("\\\n", "");
        let stages: Vec<&str> = file.split("\nFROM ").collect();
        let is_target =
            |stage: &&&str| target.is_none_or(|name| stage.contains(&format!(" AS {name}\n")));
        let text = *stages.iter().rfind(is_target).expect("a stage");
        let all =
            |keyword: &'static str| text.lines().filter_map(move |it| it.strip_prefix(keyword));
        let one = |keyword| all(keyword).next().expect(keyword);
        let list = |line: &str| {
            let start = line.find('[').expect("the exec form");
            serde_json::from_str(&line[start..]).expect("a JSON array")
        };
        let pair = |text: &str, separator| {
            let (first, second) = text.split_once(separator).expect("two parts");
            (first.to_owned(), second.to_owned())
        };
        assert_eq!(all("CMD ").count(), 0, "not emulated");
        let commands = |prefix: &'static str| {
            let commands = all("RUN ").flat_map(|line| line.split("&&"));
            commands.filter_map(move |it| it.trim().strip_prefix(prefix))
        };
        let copied = all("COPY --from=program --chown=").map(|line| {
            let (owner, path) = pair(line, " /empty ");
            (path, pair(&owner, ":").0.parse().expect("a numeric user"))
        });
        let created = commands("install -d -o 999 -g 999 ").flat_map(words);
        let scripts = commands(r"printf '%s\n' '").map(|it| pair(it, "' >"));
        Image {
            entry_point: list(one("ENTRYPOINT ")),
            health_check: list(one("HEALTHCHECK ")),
            user: one("USER ").to_owned(),
            environment: all("ENV ")
                .flat_map(words)
                .map(|it| pair(&it, "="))
                .collect(),
            volumes: words(one("VOLUME ")),
            program: one("COPY --from=program /out/cstore ").to_owned(),
            has_shell: text.starts_with("${DEBIAN_IMAGE} "),
            directories: copied.chain(created.map(|path| (path, 999))).collect(),
            links: commands("ln -s ").map(|it| pair(it, " ")).collect(),
            scripts: scripts
                .map(|(lines, path)| (path, lines.replace("' '", "\n")))
                .collect(),
        }
    }
}

/// A Compose file and the values of its variables.
pub struct Compose {
    file: Yaml,
    variables: &'static [(&'static str, &'static str)],
}

impl Compose {
    pub fn read(name: &str, variables: &'static [(&'static str, &'static str)]) -> Compose {
        let file = YamlLoader::load_from_str(&read(name))
            .expect("YAML")
            .remove(0);
        Compose { file, variables }
    }

    /// The container of a service.
    pub fn service(&self, name: &str, engine: &Engine) -> Run {
        let text = |value: &Yaml| value.as_str().expect("a string").to_owned();
        let command = self.field(name, "command");
        let mut run = Run::new(name, command.as_str().unwrap_or_default());
        if !text(&self.field(name, "image")).ends_with("-mongo") {
            run = run.default_image();
        }
        for (variable, value) in self
            .field(name, "environment")
            .into_hash()
            .unwrap_or_default()
        {
            run = run.env(&text(&variable), &self.substitute(&text(&value)));
        }
        for volume in self.field(name, "volumes") {
            let volume = text(&volume);
            let (volume, target) = volume.split_once(':').expect("the short syntax");
            assert!(!self.file["volumes"][volume].is_badvalue(), "{volume}");
            run = run.mount(&engine.volume(volume, target), target);
        }
        for secret in self.field(name, "secrets") {
            let source = text(&secret["source"]);
            let value = self.variable(&text(&self.file["secrets"][&*source]["environment"]));
            let owner = text(&secret["uid"]).parse().expect("a numeric user");
            let mode = secret["mode"].as_i64().expect("a mode") as u32;
            let file = engine.file(&source, value, owner, mode);
            run = run.mount(&file, &format!("/run/secrets/{source}"));
        }
        run
    }

    /// The published port of a service, which has the same number on the host.
    pub fn port(&self, name: &str) -> u16 {
        let ports = self.field(name, "ports");
        let parts: Vec<&str> = ports[0].as_str().expect("a string").split(':').collect();
        assert_eq!(parts[1], parts[2]);
        parts[2].parse().expect("a port")
    }

    fn field(&self, service: &str, name: &str) -> Yaml {
        let service = &self.file["services"][service];
        assert!(!service.is_badvalue(), "no such service");
        match &service[name] {
            Yaml::BadValue => service["<<"][name].clone(),
            value => value.clone(),
        }
    }

    fn substitute(&self, value: &str) -> String {
        let name = value.strip_prefix("${").and_then(|it| it.split_once(":?"));
        name.map_or(value, |(name, _)| self.variable(name))
            .to_owned()
    }

    fn variable(&self, name: &str) -> &'static str {
        let found = self.variables.iter().find(|(known, _)| *known == name);
        found.expect(name).1
    }
}
