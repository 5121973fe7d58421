//! Reads an entry of `clouds.yaml`, the file of the `openstack` command, as the `OS_*` variables it stands for.
//!
//! Source: openstacksdk, `openstack/config/loader.py`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apelora_client::{Auth, OpenStackEnv, parse_openstack_env};
use apelora_text::yaml::{self, Yaml, YamlLimits, YamlProblem, YamlValue};

use crate::config::installed::variable;
use crate::config::resolve::truth;

/// Maximum size of a file in bytes.
const FILE_MAX: u64 = 1 << 20;
const LIMITS: YamlLimits = YamlLimits { nesting: 16, values: 100_000 };
/// Each variable, with the keys that give its value. The first key that is set counts.
const KEYS: [(&str, &[&str]); 21] = [
    ("OS_ENDPOINT", &["baremetal_endpoint_override", "baremetal_endpoint", "endpoint_override", "endpoint"]),
    ("OS_AUTH_TYPE", &["auth_type", "auth_plugin"]),
    ("OS_AUTH_URL", &["auth_url"]),
    ("OS_USERNAME", &["username", "user_name"]),
    ("OS_USER_ID", &["user_id"]),
    ("OS_USER_DOMAIN_ID", &["user_domain_id", "domain_id"]),
    ("OS_USER_DOMAIN_NAME", &["user_domain_name", "domain_name"]),
    ("OS_PROJECT_ID", &["project_id", "tenant_id"]),
    ("OS_PROJECT_NAME", &["project_name", "tenant_name"]),
    ("OS_PROJECT_DOMAIN_ID", &["project_domain_id", "domain_id"]),
    ("OS_PROJECT_DOMAIN_NAME", &["project_domain_name", "domain_name"]),
    ("OS_DEFAULT_DOMAIN", &["default_domain", "default_domain_id"]),
    ("OS_SYSTEM_SCOPE", &["system_scope"]),
    ("OS_TOKEN", &["token", "auth_token"]),
    ("OS_APPLICATION_CREDENTIAL_ID", &["application_credential_id"]),
    ("OS_APPLICATION_CREDENTIAL_NAME", &["application_credential_name"]),
    ("OS_APPLICATION_CREDENTIAL_SECRET", &["application_credential_secret"]),
    ("OS_PASSWORD", &["password"]),
    ("OS_CACERT", &["cacert"]),
    ("OS_REGION_NAME", &["baremetal_region_name", "region_name"]),
    ("OS_INTERFACE", &["baremetal_interface", "interface", "endpoint_type"]),
];
/// The variables of the shell that may complete an entry. The others would name another server or account.
const FROM_SHELL: [&str; 5] =
    ["OS_PASSWORD", "OS_APPLICATION_CREDENTIAL_SECRET", "OS_CACERT", "OS_REGION_NAME", "OS_INTERFACE"];

/// The keys whose values are never searched for `{key}`, and never put into another value.
const SECRETS: [&str; 4] = ["password", "token", "auth_token", "application_credential_secret"];

type Environment = [(OsString, OsString)];
/// A path, and the document in it unless the file is empty.
type FoundFile = (PathBuf, Option<Arc<Yaml>>);

/// The values of an entry by key, with those of `auth` among them.
#[derive(Default)]
struct Cloud {
    values: BTreeMap<String, String>,
    warnings: Vec<String>,
}

/// Returns the cloud `name`, and a warning for everything that is left out. `None` if there is no `clouds.yaml`.
///
/// # Errors
/// Fails if there is no such cloud, or it is incomplete. The message quotes no secret.
pub(super) fn read(
    name: &str,
    environment: &Environment,
) -> Result<Option<(OpenStackEnv, Vec<String>)>, String> {
    let mut cloud = Cloud::default();
    let Some((path, file)) = cloud.find_file("clouds", "OS_CLIENT_CONFIG_FILE", environment)? else {
        return Ok(None);
    };
    let secure = cloud.find_file("secure", "OS_CLIENT_SECURE_FILE", environment)?.and_then(|(_, file)| file);
    let clouds: Vec<_> =
        [&file, &secure].into_iter().filter_map(|file| get(file.as_ref()?, "clouds")).collect();
    let mut entries: Vec<_> = clouds.iter().filter_map(|clouds| get(clouds, name)).collect();
    if entries.is_empty() {
        let names: Vec<_> = clouds.iter().flat_map(|clouds| pairs(clouds)).map(|(name, _)| name).collect();
        let known = if names.is_empty() { "none below `clouds:`".to_owned() } else { names.join(", ") };
        return Err(format!("OS_CLOUD: {} has no cloud '{name}'; it has {known}", path.display()));
    }
    let origin = format!("cloud '{name}' in {}", path.display());
    let profile =
        entries.iter().rev().find_map(|entry| text(get(entry, "profile").or_else(|| get(entry, "cloud"))?));
    let public = match profile {
        Some(_) => cloud.find_file("clouds-public", "", environment)?.and_then(|(_, file)| file),
        None => None,
    };
    if let Some(profile) = profile {
        match public.as_ref().and_then(|file| get(get(file, "public-clouds")?, profile)) {
            Some(entry) => entries.insert(0, entry),
            None => cloud.warnings.push(format!("the profile '{profile}' is in no clouds-public.yaml")),
        }
    }
    for entry in &entries {
        cloud.add(entry, false);
    }
    match cloud.choose_region(&entries, environment).and_then(|()| cloud.variables(environment)) {
        Ok(variables) => {
            Ok(Some((variables, cloud.warnings.iter().map(|text| format!("{origin}: {text}")).collect())))
        }
        Err(problem) => {
            Err(format!("{origin}: {}", [vec![problem], cloud.warnings].concat().join("; also, ")))
        }
    }
}

/// The warning for a shell that has `OS_CLOUD` and no file.
pub(super) fn no_file(environment: &Environment) -> String {
    let folders: Vec<_> = folders(environment).iter().map(|folder| folder.display().to_string()).collect();
    format!(
        "OS_CLOUD is not used, because there is no clouds.yaml in {}; name the file in OS_CLIENT_CONFIG_FILE, or unset \
         OS_CLOUD",
        folders.join(", ")
    )
}

impl Cloud {
    /// Reads the file that the variable `named_by` names, or else the first one that the user may read.
    fn find_file(
        &mut self,
        stem: &str,
        named_by: &str,
        environment: &Environment,
    ) -> Result<Option<FoundFile>, String> {
        let named = variable(environment, named_by).map(PathBuf::from);
        let usual = folders(environment).into_iter().flat_map(|folder| {
            ["yaml", "yml", "json"].map(|extension| folder.join(stem).with_extension(extension))
        });
        for path in named.clone().into_iter().chain(usual.filter(|path| path.is_file())) {
            match apelora_text::read_file(&path, FILE_MAX) {
                Ok(text) => return parse(&path, &text).map(|file| Some((path, file))),
                Err(error) if named.is_none() && error.kind() == io::ErrorKind::PermissionDenied => {
                    self.warnings.push(format!("{} is left out: {error}", path.display()));
                }
                Err(error) => return Err(format!("OS_CLOUD: {} cannot be read: {error}", path.display())),
            }
        }
        Ok(None)
    }

    /// Adds the values of an entry, or of its `auth`. They replace earlier ones.
    fn add(&mut self, mapping: &Yaml, is_auth: bool) {
        let pairs = pairs(mapping);
        for (key, value) in &pairs {
            let key = key.replace('-', "_");
            let is_known = KEYS.iter().any(|(_, keys)| keys.contains(&key.as_str()));
            let single = Some(*value).filter(|value| matches!(value.value, YamlValue::Scalar { .. }));
            // An entry has many keys for other services, and `auth` has none.
            if is_auth && !is_known {
                self.warnings.push(format!("the key in line {} is unknown and left out", value.line));
            } else if is_known && single.is_none() {
                self.warnings
                    .push(format!("{key} in line {} is left out; write one value, in quotes", value.line));
            } else if let Some(text) = single.and_then(text) {
                self.values.insert(key, text.to_owned());
            }
        }
        if let Some(auth) = get(mapping, "auth").filter(|_| !is_auth) {
            self.add(auth, true);
        }
    }

    /// Chooses among the entry's `regions`, and adds the `values` of that region. The first one is the default.
    fn choose_region(&mut self, entries: &[&Yaml], environment: &Environment) -> Result<(), String> {
        let listed =
            entries.iter().rev().find_map(|entry| get(entry, "regions")).map(|regions| &regions.value);
        let regions = if let Some(YamlValue::Sequence(regions)) = listed { regions.as_slice() } else { &[] };
        let regions: Vec<_> = regions
            .iter()
            .filter_map(|region| Some((text(get(region, "name").unwrap_or(region))?, region)))
            .collect();
        let Some((first, _)) = regions.first() else { return Ok(()) };
        let shell = variable(environment, "OS_REGION_NAME").and_then(|name| name.to_str());
        let wanted = shell.or(self.values.get("region_name").map(String::as_str)).unwrap_or(first).to_owned();
        match regions.iter().find(|(name, _)| *name == wanted) {
            Some((_, region)) => get(region, "values").into_iter().for_each(|values| self.add(values, false)),
            None if shell.is_some() => {
                let names: Vec<_> = regions.iter().map(|(name, _)| *name).collect();
                return Err(format!(
                    "OS_REGION_NAME is '{wanted}', but its regions are {}",
                    names.join(", ")
                ));
            }
            None => {}
        }
        self.values.insert("region_name".to_owned(), wanted);
        Ok(())
    }

    /// Replaces `{key}` by the value of that key, and `~` in `cacert` by the home folder.
    fn expand(&mut self, environment: &Environment) {
        let shell = |name| variable(environment, name).and_then(|value| value.to_str());
        let mut known = self.values.clone();
        known.retain(|key, _| !SECRETS.contains(&key.as_str()));
        if let Some(region) = shell("OS_REGION_NAME") {
            known.entry("region_name".to_owned()).or_insert_with(|| region.to_owned());
        }
        for (_, value) in self.values.iter_mut().filter(|(key, _)| known.contains_key(*key)) {
            *value = known
                .iter()
                .fold(value.clone(), |text, (key, part)| text.replace(&format!("{{{key}}}"), part));
        }
        for (key, _) in
            self.values.iter().filter(|(key, value)| known.contains_key(*key) && value.contains('{'))
        {
            self.warnings.push(format!("{key} has a name in braces that the entry does not set"));
        }
        if let Some((path, home)) = self.values.get_mut("cacert").zip(shell("HOME"))
            && path.starts_with("~/")
        {
            path.replace_range(..1, home);
        }
    }

    fn variables(&mut self, environment: &Environment) -> Result<OpenStackEnv, String> {
        self.expand(environment);
        let own = |name: &str| {
            let (_, keys) = KEYS.iter().find(|(variable, _)| *variable == name)?;
            // An id overrides a name, but `domain_id` must not override `user_domain_name`.
            let has_name = keys[0]
                .strip_suffix("_id")
                .is_some_and(|key| self.values.contains_key(&format!("{key}_name")));
            let mut keys = keys.iter().filter(|key| **key != "domain_id" || !has_name);
            keys.find_map(|key| self.values.get(*key).cloned())
        };
        let shell = |name: &str| variable(environment, name)?.to_str().map(str::to_owned);
        let value = |name: &str| own(name).or_else(|| shell(name).filter(|_| FROM_SHELL.contains(&name)));
        let names = KEYS.iter().map(|(name, _)| *name).chain(["OS_ENDPOINT_OVERRIDE", "OS_ENDPOINT_TYPE"]);
        let left_out: Vec<_> =
            names.filter(|name| shell(name).is_some() && shell(name) != value(name)).collect();
        let variables = parse_openstack_env(&value).map_err(|error| with_keys(&error.to_string()));
        if !left_out.is_empty() {
            self.warnings.push(format!("this entry is used, not {} of this shell", left_out.join(", ")));
        }
        let flag = |key: &str| truth(self.values.get(key)?);
        if flag("verify") == Some(false) || flag("insecure") == Some(true) {
            self.warnings
                .push("certificates are always verified; name the issuer's file in cacert".to_owned());
        }
        if self.values.contains_key("cert") {
            self.warnings.push("cert is left out: commands send no client certificate".to_owned());
        }
        let variables = variables?;
        if variables.endpoint.is_none() && !matches!(variables.auth, Auth::Keystone(_)) {
            return Err("it names no server; write endpoint or auth_url below auth".to_owned());
        }
        Ok(variables)
    }
}

/// Replaces the names of variables in a message by those of their keys.
fn with_keys(message: &str) -> String {
    let words = message
        .split(' ')
        .map(|word| word.strip_prefix("OS_").map_or_else(|| word.to_owned(), str::to_lowercase));
    words.collect::<Vec<_>>().join(" ")
}

/// The folders in which the files are looked for, in this order.
fn folders(environment: &Environment) -> Vec<PathBuf> {
    let below = |name, folder| variable(environment, name).map(|base| Path::new(base).join(folder));
    let own = [below("XDG_CONFIG_HOME", "openstack"), below("HOME", ".config/openstack")];
    let site = ["/etc/xdg/openstack", "/etc/openstack"].map(PathBuf::from);
    [PathBuf::from(".")].into_iter().chain(own.into_iter().flatten()).chain(site).collect()
}

fn parse(path: &Path, text: &str) -> Result<Option<Arc<Yaml>>, String> {
    yaml::parse(&yaml::with_space_indent(text), LIMITS).map_err(|(line, problem)| {
        let problem = match &problem {
            YamlProblem::Syntax(reason) => reason,
            YamlProblem::SeveralDocuments => "a second document begins; remove the line ---",
            // The tag may be a password.
            YamlProblem::Tag(_) => "a value begins with !; put it in quotes",
            YamlProblem::TooNested | YamlProblem::TooManyValues => "there are too many values or levels",
        };
        format!("OS_CLOUD: {}, line {line} is not valid YAML: {problem}", path.display())
    })
}

/// The keys and values of a mapping, with merges (`<<`) written out. A later pair overrides an earlier one.
fn pairs(mapping: &Yaml) -> Vec<(&str, &Yaml)> {
    let YamlValue::Mapping(written) = &mapping.value else { return Vec::new() };
    let written = written.iter().filter_map(|(key, value)| Some((text(key)?, &**value)));
    let (merges, own): (Vec<_>, Vec<_>) = written.partition(|(key, _)| *key == "<<");
    let merged = merges.into_iter().flat_map(|(_, value)| match &value.value {
        YamlValue::Sequence(items) => items.iter().rev().flat_map(|item| pairs(item)).collect(),
        _ => pairs(value),
    });
    merged.chain(own).collect::<BTreeMap<_, _>>().into_iter().collect()
}

fn get<'a>(mapping: &'a Yaml, key: &str) -> Option<&'a Yaml> {
    pairs(mapping).into_iter().find_map(|(name, value)| (name == key).then_some(value))
}

/// The text of a single value, unless it is empty or null. A number keeps its spelling.
fn text(value: &Yaml) -> Option<&str> {
    match &value.value {
        YamlValue::Scalar { text, plain: true } if ["~", "null"].contains(&text.as_str()) => None,
        YamlValue::Scalar { text, .. } if !text.is_empty() => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use apelora_client::{IdOrName, LoginCredentials, RequestedScope};
    use secrecy::ExposeSecret as _;

    use super::*;

    /// Reads the cloud `lab` for a user with these files and variables.
    fn lab(files: &[(&str, &str)], shell: &[(&str, &str)]) -> Result<(OpenStackEnv, Vec<String>), String> {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".config/openstack");
        std::fs::create_dir_all(&folder).unwrap();
        for (name, text) in files {
            std::fs::write(folder.join(name), text).unwrap();
        }
        let shell = shell.iter().map(|(name, value)| (name.into(), value.into()));
        read("lab", &shell.chain([("HOME".into(), home.path().into())]).collect::<Vec<_>>())
            .map(Option::unwrap)
    }

    #[test]
    fn the_shell_gives_a_missing_password_and_no_other_server() {
        let file = "\u{feff}clouds:\r\n  lab:\r\n    auth_type: http_basic\r\n    verify: no\r\n    \
                    auth: {username: 007, endpoint: 'http://a', pasword: x}\r\n";
        let shell = [("OS_PASSWORD", "pw"), ("OS_ENDPOINT", "http://other"), ("OS_USERNAME", "007")];
        let (cloud, warnings) = lab(&[("clouds.yml", file)], &shell).unwrap();
        assert_eq!(cloud.endpoint.as_deref(), Some("http://a"));
        let Auth::HttpBasic { user, password } = cloud.auth else { panic!("{cloud:?}") };
        assert_eq!((user.as_str(), password.expose_secret()), ("007", "pw"));
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        for (warning, words) in
            warnings.iter().zip(["line 5 is unknown", "not OS_ENDPOINT of", "always verified"])
        {
            assert!(warning.contains(words), "{warning}");
        }
    }

    #[test]
    fn profile_merges_and_secrets_make_one_entry() {
        let clouds = "clouds:\n  base:\n    auth: &a {username: ada, project_id: old}\n  lab:\n    profile: site\n    \
                      regions: [{name: one}, two]\n    auth: {project_id: new, <<: *a}\n";
        let public = "public-clouds: {site: {cacert: /ca.pem, auth: {auth_url: 'https://k', username: x}}}";
        let secure = "{\n\t\"clouds\": {\"lab\": {\"auth\": {\"password\": \"pw\"}}}\n}";
        let files = [("clouds.yaml", clouds), ("clouds-public.yaml", public), ("secure.json", secure)];
        let (cloud, warnings) = lab(&files, &[]).unwrap();
        assert_eq!((cloud.ca_file, warnings), (Some("/ca.pem".into()), vec![]));
        let Auth::Keystone(login) = cloud.auth else { panic!("{:?}", cloud.auth) };
        assert_eq!((login.url.as_str(), login.region.as_deref()), ("https://k", Some("one")));
        assert_eq!(login.scope, RequestedScope::Project(IdOrName::Id("new".into())));
        let LoginCredentials::Password { user: IdOrName::Name { name, .. }, password } = login.credentials
        else {
            panic!("no password")
        };
        assert_eq!((name.as_str(), password.expose_secret()), ("ada", "pw"));
    }

    #[test]
    fn the_shell_chooses_a_region_whose_values_and_name_complete_the_entry() {
        let file = "clouds:\n  lab:\n    cacert: ~/ca.pem\n    auth_type: v3applicationcredential\n    \
                    auth: {auth_url: 'https://{region_name}.k', username: ada, application_credential_name: ci, \
                    application_credential_secret: '{username}'}\n    \
                    regions: [one, {name: two, values: {baremetal_endpoint_override: 'https://two.a'}}]\n";
        for (shell, region, endpoint) in
            [(&[][..], "one", None), (&[("OS_REGION_NAME", "two")], "two", Some("https://two.a"))]
        {
            let (cloud, warnings) = lab(&[("clouds.yaml", file)], shell).unwrap();
            assert_eq!((cloud.endpoint.as_deref(), warnings), (endpoint, vec![]));
            assert!(cloud.ca_file.is_some_and(|path| path.is_absolute() && path.ends_with("ca.pem")));
            let Auth::Keystone(login) = cloud.auth else { panic!("{:?}", cloud.auth) };
            assert_eq!((login.url, login.region.as_deref()), (format!("https://{region}.k"), Some(region)));
            let LoginCredentials::NamedApplicationCredential { name, secret, .. } = login.credentials else {
                panic!("no credential")
            };
            assert_eq!((name.as_str(), secret.expose_secret()), ("ci", "{username}"));
        }
        let error = lab(&[("clouds.yaml", file)], &[("OS_REGION_NAME", "Two")]).unwrap_err();
        assert!(error.ends_with("OS_REGION_NAME is 'Two', but its regions are one, two"), "{error}");
    }

    #[test]
    fn an_error_names_its_cause_and_no_secret() {
        for (file, words) in [
            ("clouds: {a: {}, b: {}}", "has no cloud 'lab'; it has a, b"),
            ("", "it has none below `clouds:`"),
            ("clouds: {lab: {auth_type: none}}", "it names no server"),
            ("clouds: {lab: {auth_type: http_basic, auth: {password: hunter2}}}", "username: not set"),
            ("clouds:\n  lab:\n    password: !hunter2\n", "line 3 is not valid YAML: a value begins with !"),
            ("clouds:\n  lab:\n    password: *hunter2\n", "line 3 is not valid YAML"),
        ] {
            let error = lab(&[("clouds.yaml", file)], &[]).unwrap_err();
            assert!(error.contains(words) && !error.contains("hunter2"), "{error}");
        }
        let error = lab(&[], &[("OS_CLIENT_CONFIG_FILE", "/nonexistent.yaml")]).unwrap_err();
        assert!(error.contains("/nonexistent.yaml cannot be read"), "{error}");
    }

    #[test]
    fn a_file_from_a_chat_is_read() {
        let pasted = "```yaml\nclouds:\n\tlab:\n\t\tauth_type:\u{a0}none\n\t\tendpoint: http://h\n```\n";
        assert_eq!(lab(&[("clouds.yaml", pasted)], &[]).unwrap().0.endpoint.as_deref(), Some("http://h"));
    }
}
