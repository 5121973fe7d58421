use std::ffi::OsString;
use std::fmt::Debug;
use std::io::Write as _;
use std::os::unix::ffi::OsStringExt as _;

use apelora_server::AuthStrategy;

use super::resolve;
use super::{
    Configuration, GatewayOptions, PolicyOptions, READERS, SETTINGS, ServerOptions, SettingSpec, Sources,
    WorkerOptions, load,
};

mod sample;

thread_local! {
    /// The directory for one test's configuration files. It is deleted when the test ends.
    static FOLDER: tempfile::TempDir = tempfile::tempdir().unwrap();
}

/// Finds a setting by its key in the configuration file.
pub(super) fn find(name: &str) -> Option<&'static SettingSpec> {
    resolve::find(&SETTINGS, name)
}

/// Builds the sources. Their `auth_strategy` is `noauth`, unless one of them sets it.
fn sources(file: Option<&str>, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Sources {
    let has_strategy = format!("{file:?} {environment:?} {flags:?}").to_lowercase().contains("auth_strategy");
    let strategy = (!has_strategy).then_some(&("APELORA_AUTH_STRATEGY", "noauth"));
    let file = file.map(|text| {
        let mut file =
            FOLDER.with(|folder| tempfile::Builder::new().suffix(".toml").tempfile_in(folder)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.into_temp_path().keep().unwrap()
    });
    Sources {
        file,
        environment: environment.iter().chain(strategy).map(|(k, v)| (k.into(), v.into())).collect(),
        flags: flags.iter().map(|(k, v)| (find(k).unwrap(), (*v).to_owned())).collect(),
        variable_files: Vec::new(),
    }
}

fn load_error(file: Option<&str>, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    load_error_for::<ServerOptions>(file, environment, flags)
}

fn load_error_for<C: Configuration + Debug>(
    file: Option<&str>,
    environment: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> String {
    match load::<C>(&sources(file, environment, flags)) {
        Ok((config, _)) => panic!("accepted: {config:?}"),
        Err(line) => line.to_string(),
    }
}

#[test]
fn each_source_beats_the_one_before() {
    let file = Some("listen = '127.0.0.1:2'\nhistory_max_entries = 2\nhistory_min_days = 2\nlog = 'debug'\n");
    let environment = [("APELORA_HISTORY_MAX_ENTRIES", "3"), ("APELORA_HISTORY_MIN_DAYS", "3")];
    let (config, provenance) =
        load::<ServerOptions>(&sources(file, &environment, &[("history_min_days", "4")])).unwrap();
    assert_eq!(config.server.listen.port(), 2);
    assert_eq!(config.server.history_max_entries, 3);
    assert_eq!(config.server.history_min_days, 4);
    assert_eq!(config.server.history_cleanup_batch, 1000);
    let origins: Vec<_> = provenance
        .explicit
        .iter()
        .map(|(name, value, from)| (*name, value.as_str(), from.as_str()))
        .collect();
    assert!(origins.contains(&("history_max_entries", "3", "environment")), "{origins:?}");
    assert!(origins.contains(&("history_min_days", "4", "flag")), "{origins:?}");
    assert!(
        origins.iter().any(|(name, _, from)| *name == "listen" && from.ends_with(".toml")),
        "{origins:?}"
    );
    assert!(origins.iter().all(|(name, ..)| *name != "history_cleanup_batch"), "{origins:?}");
}

#[test]
fn a_configuration_file_may_be_named_by_the_environment_and_the_flag_beats_it() {
    let named = sources(Some("history_min_days = 7\n"), &[], &[]);
    let path = named.file.clone().unwrap().into_os_string().into_string().unwrap();
    let (config, _) = load::<ServerOptions>(&sources(None, &[("APELORA_CONFIG", &path)], &[])).unwrap();
    assert_eq!(config.server.history_min_days, 7);
    let (config, _) =
        load::<ServerOptions>(&sources(Some("history_min_days = 8\n"), &[("APELORA_CONFIG", &path)], &[]))
            .unwrap();
    assert_eq!(config.server.history_min_days, 8);
}

#[test]
fn every_default_is_accepted_and_every_name_is_unique() {
    let (config, provenance) =
        load::<ServerOptions>(&sources(None, &[("PATH", "/bin"), ("APELOR", "x")], &[])).unwrap();
    assert_eq!(config.server.listen.to_string(), "127.0.0.1:6385");
    assert!(matches!(config.auth, AuthStrategy::NoAuth));
    assert_eq!(provenance.explicit.len(), 1, "only auth_strategy");
    for setting in SETTINGS.iter() {
        assert_eq!(SETTINGS.iter().filter(|s| s.name == setting.name).count(), 1, "{setting} twice");
    }
}

#[test]
fn every_setting_refuses_nonsense_by_name_origin_and_remedy() {
    // No setting accepts an empty value.
    let nonsense = [
        ("database_url", "oracle://x"),
        ("listen", "apelora.example.org:1"),
        ("auth_strategy", "none"),
        ("keystone_url", "keystone"),
        ("keystone_public_url", "keystone"),
        ("keystone_username", "alone"),
        ("keystone_password", "alone"),
        ("keystone_ca_file", "/nonexistent/ca.pem"),
        ("keystone_plain_http", "maybe"),
        ("keystone_cache_secs", "-1"),
        ("tls_cert", "/nonexistent/cert.pem"),
        ("tls_key", "/nonexistent/key.pem"),
        ("host", "a b"),
        ("pin_max_microversion", "1.116"),
        ("public_endpoint", "cloud.example.org"),
        ("proxy_headers", "maybe"),
        ("maintenance_microversion", "1.117"),
        ("gateway_listen", "apelora.example.org:1"),
        ("gateway_ironic_url", "http://ironic.example.org:6385"),
        ("gateway_apelora_url", "apelora"),
        ("history_max_entries", "-1"),
        ("history_min_days", "1.5"),
        ("history_cleanup_interval_secs", "0"),
        ("history_cleanup_batch", "many"),
        ("audit_min_days", "36501"),
        ("enforce_new_defaults", "maybe"),
        ("enforce_scope", "2"),
        ("service_role_elevated", "maybe"),
        ("worker_listen", "apelora.example.org:1"),
        ("incus_url", "http://s1:8443"),
        ("incus_client_cert", "/nonexistent/client.crt"),
        ("incus_client_key", "/nonexistent/client.key"),
        ("incus_server_cert", "/nonexistent/cluster.crt"),
        ("incus_single_view", "maybe"),
        ("incus_healing_off", "maybe"),
        ("incus_shared_pools", "ceph,,lvm"),
        ("bmc_map", "/nonexistent/bmc.json"),
        ("bmc_fence_after_secs", "19"),
        ("bmc_boot_secs", "59"),
        ("bmc_require_verified", "maybe"),
        ("bmc_allow_lab", "maybe"),
        ("sanlock_hosts", "/nonexistent/hosts.json"),
        ("failure_domain_rule", "2"),
        ("pass_interval_secs", "11"),
        ("plain_http", "maybe"),
        ("request_timeout_secs", "0"),
        ("log", "apelora[loud"),
        ("log_format", "xml"),
    ];
    let all = SETTINGS.iter().map(|setting| (setting.name, "")).chain(nonsense);
    for (name, value) in all {
        let setting = &find(name).expect(name);
        let load_error = if ServerOptions::settings().contains(setting) {
            load_error_for::<ServerOptions>
        } else if GatewayOptions::settings().contains(setting) {
            load_error_for::<GatewayOptions>
        } else if WorkerOptions::settings().contains(setting) {
            load_error_for::<WorkerOptions>
        } else {
            load_error_for::<PolicyOptions>
        };
        let by_env = load_error(None, &[(&setting.env(), value)], &[]);
        let by_flag = load_error(None, &[], &[(name, value)]);
        let by_file = load_error(Some(&format!("{name} = '{value}'")), &[], &[]);
        assert!(by_env.starts_with(&format!("{} (environment): ", setting.env())), "{by_env}");
        assert!(by_flag.starts_with(&format!("--{} (flag): ", setting.flag())), "{by_flag}");
        assert!(by_file.starts_with(&format!("{name} (/")) && by_file.contains(".toml): "), "{by_file}");
        for line in [by_env, by_flag, by_file] {
            assert!(line.contains("; ") && !line.contains('\n'), "{line}");
        }
    }
}

#[test]
fn unknown_settings_stop_the_start_with_a_guess() {
    assert_eq!(
        load_error(None, &[("APELORA_DATABSE_URL", "x")], &[]),
        "APELORA_DATABSE_URL (environment): no such setting; did you mean APELORA_DATABASE_URL? Correct it, or unset it"
    );
    assert_eq!(
        load_error(None, &[("APELORA_ZZZ", "x")], &[]),
        "APELORA_ZZZ (environment): no such setting; see docs/settings.md for the settings; correct it, or unset it"
    );
    let line = load_error(Some("listn = 'x'\n"), &[], &[]);
    assert!(
        line.starts_with("listn (/") && line.ends_with("did you mean listen? Correct it, or remove it"),
        "{line}"
    );
}

#[test]
fn a_bmc_secret_is_no_error_but_is_reported_by_name_only() {
    let (_, provenance) =
        load::<ServerOptions>(&sources(None, &[("APELORA_BMC_SECRET_S1", "calvin")], &[])).unwrap();
    assert_eq!(provenance.bmc_secrets, ["APELORA_BMC_SECRET_S1"]);
}

#[test]
fn a_bmc_secret_in_a_file_is_refused_and_not_repeated() {
    for key in ["bmc_secret_s1", "APELORA_BMC_SECRET_S1", "apelora_bmc_secret_s1"] {
        for line in [
            load_error(Some(&format!("{key} = 'calvin'")), &[], &[]),
            load_error_for::<WorkerOptions>(Some(&format!("{key} = 'calvin'")), &[], &[]),
        ] {
            assert!(
                line.starts_with(&format!("{key} (/")) && line.contains("not allowed in files"),
                "{line}"
            );
            assert!(
                line.contains("set APELORA_BMC_SECRET_S1 in the environment of `apelora worker`"),
                "{line}"
            );
            assert!(!line.contains("calvin"), "{line}");
        }
    }
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let mut missing = sources(None, &[], &[]);
    missing.file = Some("/nonexistent/apelora.toml".into());
    let line = load::<ServerOptions>(&missing).map(|_| ()).unwrap_err().to_string();
    assert!(line.starts_with("configuration file /nonexistent/apelora.toml: "), "{line}");
    let line = load_error(Some("log = 'info'\nlisten = [\n"), &[], &[]);
    assert!(
        line.contains(".toml, line 2, character ") || line.contains(".toml, line 3, character "),
        "{line}"
    );
    for (text, what) in
        [("listen = ['x']", "a list"), ("listen = 1.5", "a fraction"), ("listen = 2026-01-01", "a date")]
    {
        assert!(load_error(Some(text), &[], &[]).contains(&format!("is {what}; use")), "{text}");
    }
    let line = load_error(Some("log = 'info'\nlog = 'warn'\n"), &[], &[]);
    assert!(line.contains("duplicate key"), "{line}");
}

#[test]
fn values_are_read_in_their_usual_spellings() {
    for (line, usual) in [
        ("history_cleanup_interval_secs = '2h'", "7200"),
        ("keystone_cache_secs = ' 1m 30s '", "90"),
        ("history_min_days = '4w'", "28"),
        ("history_min_days = '86400'", ""),
        ("history_min_days = '36h'", ""),
        ("proxy_headers = 'Yes'", "1"),
        ("enforce_scope = 'off'", "0"),
        ("listen = 'localhost:1'", "127.0.0.1:1"),
        ("listen = 'http://127.0.0.2:1/'", "127.0.0.2:1"),
        ("listen = '[::1]'", "[::1]:6385"),
        ("listen = '127.0.0.2'", "127.0.0.2:6385"),
        ("listen = '::1:6385'", ""),
        ("machine_accounts = ['a b', 'c']", "a b,c"),
        ("machine_accounts = \"\"\"\n a,\n b\n c,\n\"\"\"", "a,b,c"),
        ("keystone_service_token_roles = []", ""),
        (r#"machine_accounts = '["robot", "ci"]'"#, "robot,ci"),
        ("machine_accounts = '[robot, ci,]'", "robot,ci"),
    ] {
        let loaded = load::<ServerOptions>(&sources(Some(line), &[], &[]));
        let explicit = loaded.map(|(_, provenance)| provenance.explicit).unwrap_or_default();
        let value = explicit.into_iter().find(|(name, ..)| line.starts_with(name)).map(|(_, value, _)| value);
        assert_eq!(value.unwrap_or_default(), usual, "{line}");
    }
    let file = "\u{feff}reconcile = false\r\nlog_format = 'JSON'\r\nmachine_accounts = []\r\n";
    let (config, _) = load::<ServerOptions>(&sources(Some(file), &[], &[])).unwrap();
    assert_eq!(config.server.reconcile, super::Reconcile::Off);
    assert_eq!(config.log.log_format, super::LogFormat::Json);
    assert!(load::<ServerOptions>(&sources(Some("machine_accounts = '[]'"), &[], &[])).is_ok());
    assert_eq!(text_of("keystone_password", " pw "), " pw ");
}

#[test]
fn a_point_before_three_zeros_is_refused() {
    let error = load_error(Some("audit_min_days = 1.000"), &[], &[]);
    assert!(
        error.starts_with("audit_min_days") && error.ends_with("1.000 may mean 1 or 1000; write one of them"),
        "{error}"
    );
    assert!(load::<ServerOptions>(&sources(Some("history_cleanup_interval_secs = 7.0"), &[], &[])).is_ok());
}

#[test]
fn the_variables_of_a_kubernetes_service_are_no_settings() {
    for service in ["APELORA", "APELORA_GATEWAY"] {
        let names = ["SERVICE_HOST", "SERVICE_PORT_API", "PORT", "PORT_6386_TCP_ADDR"]
            .map(|it| format!("{service}_{it}"));
        let environment = names.each_ref().map(|name| (name.as_str(), "1"));
        assert!(load::<ServerOptions>(&sources(None, &environment, &[])).is_ok());
        assert!(load_error(None, &environment[2..], &[]).contains("no such setting"));
    }
}

fn text_of(name: &str, given: &str) -> String {
    let setting = find(name).unwrap();
    let sources = Sources { flags: vec![(setting, given.to_owned())], ..Sources::default() };
    let values = resolve::RawValues::new(&SETTINGS, &sources).unwrap();
    values.text(setting).unwrap()
}

#[test]
fn what_is_ambiguous_is_refused_with_its_cause() {
    for (file, words) in [
        ("[worker]\nbmc_boot_secs = 60", "this file has no sections; remove the line [worker]"),
        ("log = “info”", "line 1, character 7 is a typographic quote"),
        ("log = info # 2023–2024", "line 1, character 7: "),
        ("APELORA_LOG = 'info'", "did you mean log?"),
        ("listen = 6385", "does not say whether this host alone"),
        ("listen = 'https://127.0.0.1:1'", "does not enable TLS"),
        ("keystone_cache_secs = '2h'", "'2h' is out of range; give a whole number from 0 to 3600 seconds"),
        ("keystone_cache_secs = 'soon'", "'soon' is not understood"),
        ("machine_accounts = [1]", "put each item in quotes"),
    ] {
        let line = load_error(Some(file), &[], &[]);
        assert!(line.contains(words), "{line}");
    }
}

#[test]
fn an_environment_that_is_not_text_is_refused_only_under_our_prefix() {
    let mut bad = sources(None, &[], &[]);
    bad.environment.push(("OTHER".into(), OsString::from_vec(vec![0xff])));
    assert!(load::<ServerOptions>(&bad).is_ok());
    bad.environment.push(("APELORA_LOG".into(), OsString::from_vec(vec![0xff])));
    let line = load::<ServerOptions>(&bad).map(|_| ()).unwrap_err().to_string();
    assert!(line.starts_with("APELORA_LOG (environment): not valid UTF-8"), "{line}");
}

#[test]
fn contradictions_are_refused() {
    let line = load_error(None, &[("APELORA_LISTEN", "0.0.0.0:6385")], &[]);
    assert!(line.contains("not a loopback address") && line.starts_with("APELORA_LISTEN"), "{line}");
    assert!(load_error(None, &[], &[("listen", "[::]:1")]).contains("not a loopback address"));
    let line = load_error(None, &[("APELORA_AUTH_STRATEGY", "http_basic")], &[]);
    assert!(
        line.starts_with("APELORA_AUTH_STRATEGY (environment): http_basic needs a file with users"),
        "{line}"
    );
    let line = load_error(None, &[], &[("http_basic_user_file", "/dev/null")]);
    assert!(
        line.starts_with("--http-basic-user-file (flag): has no effect without auth_strategy http_basic"),
        "{line}"
    );
    let line = load_error(None, &[], &[("tls_cert", "/dev/null")]);
    assert_eq!(line, "--tls-cert (flag): has no private key; set tls_key too");
    let line = load_error(None, &[], &[("tls_key", "/dev/null")]);
    assert_eq!(line, "--tls-key (flag): has no certificate; set tls_cert too");
    let basic = [("auth_strategy", "http_basic"), ("http_basic_user_file", "/dev/null")];
    let (config, _) = load::<ServerOptions>(&sources(None, &[], &basic)).unwrap();
    assert!(matches!(config.auth, AuthStrategy::HttpBasic { user_file } if *user_file == *"/dev/null"));
}

#[test]
fn the_server_needs_an_auth_strategy() {
    let nothing = Sources::default();
    let line = load::<ServerOptions>(&nothing).map(drop).unwrap_err().to_string();
    assert!(line.starts_with("auth_strategy: not set; "), "{line}");
    assert!(["http_basic", "keystone", "noauth"].iter().all(|choice| line.contains(choice)), "{line}");
}

#[test]
fn a_network_address_needs_tls_or_plain_http() {
    fn check<C: Configuration + Debug>(listen: &str, others: &[(&str, &str)]) {
        for address in ["0.0.0.0:1", "[::]:1", "192.0.2.1:1"] {
            let flags = [others, &[(listen, address)]].concat();
            let line = load_error_for::<C>(None, &[], &flags);
            assert!(
                line.contains("clear text") && line.contains("tls_cert") && line.contains("plain_http"),
                "{line}"
            );
            for consent in
                [&[("plain_http", "1")][..], &[("tls_cert", "/dev/null"), ("tls_key", "/dev/null")]]
            {
                load::<C>(&sources(None, &[], &[&flags, consent].concat())).unwrap();
            }
        }
        for address in ["127.0.0.2:1", "[::1]:1"] {
            load::<C>(&sources(None, &[], &[others, &[(listen, address)]].concat())).unwrap();
        }
    }
    check::<ServerOptions>(
        "listen",
        &[("auth_strategy", "http_basic"), ("http_basic_user_file", "/dev/null")],
    );
    // Plain HTTP to Keystone is no consent to plain HTTP from clients.
    check::<ServerOptions>("listen", &[&KEYSTONE[..], &[("keystone_plain_http", "1")]].concat());
    check::<GatewayOptions>("gateway_listen", &[]);
}

const KEYSTONE: [(&str, &str); 4] = [
    ("auth_strategy", "keystone"),
    ("keystone_url", "https://keystone.example.org:5000"),
    ("keystone_username", "apelora"),
    ("keystone_password", "sqlite://s3cret"),
];

#[test]
fn keystone_needs_an_address_and_an_account() {
    let (config, provenance) = load::<ServerOptions>(&sources(None, &[], &KEYSTONE)).unwrap();
    let AuthStrategy::Keystone(auth) = config.auth else { panic!("{:?}", config.auth) };
    assert_eq!(auth.validation.credentials.project_name, "service");
    assert_eq!(auth.validation.limits.cache.as_secs(), 300);
    let shown = format!("{:?} {:?}", auth, provenance.explicit);
    assert!(!shown.contains("s3cret") && shown.contains("***"), "{shown}");

    for needed in &KEYSTONE[1..] {
        let some: Vec<_> = KEYSTONE.iter().copied().filter(|(name, _)| *name != needed.0).collect();
        let line = load_error(None, &[], &some);
        assert!(line.contains(&format!("keystone needs {}", needed.0)), "{line}");
        assert!(load_error(None, &[], &[*needed]).contains("without auth_strategy keystone"));
    }
    for (name, value, expected) in [
        ("keystone_url", "http://keystone.example.org:5000", "without TLS"),
        ("keystone_url", "keystone", "write https://host:5000/v3"),
        ("keystone_cache_secs", "3601", "0 to 3600"),
        ("keystone_public_url", "https://\"", "not allowed in an HTTP header"),
        ("keystone_ca_file", "missing.pem", "cannot read"),
        ("keystone_plain_http", "maybe", "give 0 or 1"),
    ] {
        let mut changed: Vec<_> = KEYSTONE.iter().copied().filter(|(known, _)| *known != name).collect();
        changed.push((name, value));
        let line = load_error(None, &[], &changed);
        assert!(line.contains(name.replace('_', "-").as_str()) && line.contains(expected), "{line}");
    }
    let mut plain = KEYSTONE.to_vec();
    plain[1].1 = "http://keystone.example.org:5000";
    plain.push(("keystone_plain_http", "1"));
    assert!(load::<ServerOptions>(&sources(None, &[], &plain)).is_ok());
}

#[test]
fn what_makes_an_operator() {
    let policy = |flags: &[(&str, &str)]| load::<ServerOptions>(&sources(None, &[], flags)).unwrap().0.policy;
    assert!(!policy(&[]).authority.project_admin_is_system);
    assert!(policy(&[]).settings.enforce_new_defaults);
    let older = policy(&[("enforce_new_defaults", "0")]);
    assert!(older.authority.project_admin_is_system && !older.settings.enforce_new_defaults);
    let scope = policy(&[("enforce_scope", "0")]);
    assert!(scope.authority.project_admin_is_system && scope.settings.enforce_new_defaults);
    assert!(
        !scope.settings.enforce_scope && older.settings.enforce_scope && policy(&[]).settings.enforce_scope
    );
    assert_eq!(policy(&[("service_project", "nova")]).authority.elevated_service_project, None);
    let elevated = policy(&[("service_role_elevated", "1")]);
    assert_eq!(elevated.authority.elevated_service_project.as_deref(), Some("service"));
}

#[test]
fn users_of_another_strategy_are_refused() {
    let line = load_error(None, &[], &[("auth_strategy", "keystone"), ("http_basic_user_file", "/dev/null")]);
    assert!(line.contains("without auth_strategy http_basic"), "{line}");
}

#[test]
fn a_password_is_neither_shown_nor_repeated_in_an_error() {
    let environment = [("APELORA_DATABASE_URL", "mysql://a:s3cret@db/x")];
    let (_, provenance) = load::<ServerOptions>(&sources(None, &environment, &[])).unwrap();
    assert_eq!(provenance.explicit[0].1, "mysql://a@db/x");
    assert!(!load_error(None, &[], &[("database_url", "mysqll://a:s3cret@db/x")]).contains("s3cret"));
}

#[test]
fn a_message_stays_one_line() {
    let line = load_error(None, &[("APELORA_LISTEN", "a\nb\r\u{1b}[31m")], &[]);
    assert!(line.contains(r"a\nb\r\u{1b}[31m") && !line.chars().any(char::is_control), "{line}");
}

/// Checks that `docs/settings.md` contains the generated table of settings.
#[test]
fn the_document_lists_every_setting() {
    let mut rows = String::from("| file key | environment | default | used by | |\n|---|---|---|---|---|\n");
    for setting in SETTINGS.iter() {
        let readers = READERS.iter().filter(|(_, settings)| settings().contains(setting));
        let used: Vec<_> = readers.map(|(commands, _)| *commands).collect();
        let default = setting.default().map_or_else(|| "–".to_owned(), |d| format!("`{d}`"));
        let (name, env, help) = (setting.name, setting.env(), setting.help);
        rows.push_str(&format!("| `{name}` | `{env}` | {default} | {} | {help} |\n", used.join(", ")));
    }
    crate::generated_docs::check("docs/settings.md", &rows);
}
