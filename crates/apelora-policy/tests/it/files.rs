//! Tests which policy files are rejected, and which are accepted with a warning.

use apelora_policy::{PolicyTarget, RuleSettings, Rules, Source, eval};
use serde_json::json;

use crate::support::{built_in, compile_file, creds, project_caller, workspace};

fn compile_error(text: &str) -> String {
    match compile_file(text) {
        Ok(_) => panic!("{text:?} is not refused"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_refusal_names_file_line_rule_and_remedy() {
    for (text, expected) in [
        (
            "a: \"@\"\nb: !\n",
            "policy.yaml:2: the tag '!' has no meaning here; remove it, and write a rule that begins with '!' in quotes",
        ),
        (
            "a: ~\n",
            "policy.yaml:1: rule 'a': the rule is null for YAML, which would be read as \"always\" or fail at each request; write it as a text in quotes, \"!\" for never and \"@\" for always",
        ),
        (
            "a: not typo\n",
            "policy.yaml:1: rule 'a': the check 'typo' is malformed and is inside a 'not', where it would let everybody pass; write it as 'kind:match'",
        ),
        (
            "a: http:example\n",
            "policy.yaml:1: rule 'a': the check 'http:example' would ask a server on the network, which is not supported; write the condition into the rule",
        ),
        (
            "a: https:example\n",
            "policy.yaml:1: rule 'a': the check 'https:example' would ask a server on the network, which is not supported; write the condition into the rule",
        ),
        (
            "a: rule:b\nb: role:x or rule:c\nc: rule:a\n",
            "policy.yaml:1: rule 'a': it refers to itself ('a' refers to 'b' refers to 'c' refers to 'a'), so it cannot be decided; remove one of the references",
        ),
        (
            "default: rule:nope\n",
            "policy.yaml:1: rule 'default': it refers to itself ('default' refers to 'default'), so it cannot be decided; remove one of the references",
        ),
        (
            "a: role:100%\n",
            "policy.yaml:1: rule 'a': the check 'role:100%' cannot be read, because it ends within a conversion that begins with '%'; insert a value with '%(key)s' and write '%%' for a percent sign",
        ),
        (
            "a: class:x\n",
            "policy.yaml:1: rule 'a': the check 'class:x' cannot be read, because it is a word that Python reserves before the ':'; write a credential such as 'project_id' there, or a text in quotes",
        ),
        (
            "\n- a\n",
            "policy.yaml:2: the file holds a list, not a mapping of rules; write one 'name: \"rule\"' on each line",
        ),
    ] {
        assert_eq!(compile_error(text), expected);
    }
}

#[test]
fn every_problem_is_found_and_the_first_one_is_said() {
    let text = "a: not typo\nb: 1\nc: role:100%\nd: role:fine\n";
    let error = compile_file(text).unwrap_err();
    assert_eq!(error.problems().len(), 3);
    let lines: Vec<_> = error.problems().iter().map(|problem| problem.position.line).collect();
    assert!(lines.contains(&Some(1)) && lines.contains(&Some(2)) && lines.contains(&Some(3)), "{lines:?}");
    assert!(error.to_string().ends_with("(and 2 more problems)"), "{error}");
}

#[test]
fn a_mistake_is_refused_where_a_reference_inverts_it() {
    for text in [
        "a: not rule:b\nb: role:x and\n",
        "a: not rule:b\nb: rule:c\nc: typo or role:x\n",
        "a: not (role:x or rule:b)\nb: ' '\n",
        "a: not (role:x and typo)\n",
        "a: not not typo\n",
        "a: not role:%s\n",
        "'is_admin': typo\na: not rule:is_member\n'is_member': rule:is_admin\n",
    ] {
        assert!(compile_error(text).contains("inside a 'not'"), "{text}: {}", compile_error(text));
    }
    // Outside a `not`, a mistake can only deny access, so the file is accepted with warnings.
    let rules = compile_file("a: typo or role:x\nb: role:x and\n").unwrap();
    assert_eq!(rules.warnings().len(), 4, "{:?}", rules.warnings());
}

#[test]
fn long_deep_and_costly_rules_are_refused() {
    let chain = |length: usize| {
        let mut text: String = (0..length).map(|i| format!("r{i}: rule:r{}\n", i + 1)).collect();
        text.push_str(&format!("r{length}: role:x\n"));
        text
    };
    assert!(compile_file(&chain(400)).is_ok());
    assert!(compile_error(&chain(10_000)).contains("more than 600 levels deep"));
    let tree = |length: usize| {
        let mut text: String =
            (0..length).map(|i| format!("r{i}: rule:r{j} and rule:r{j}\n", j = i + 1)).collect();
        text.push_str(&format!("r{length}: role:x\n"));
        text
    };
    assert!(compile_file(&tree(10)).is_ok());
    assert!(compile_error(&tree(60)).contains("more than 100000 checks"));
    assert!(
        compile_error(&format!("a: {}role:x\n", "not ".repeat(1_000))).contains("deeper than 400 levels")
    );
    assert!(compile_error(&format!("a: {}\n", "role:x or ".repeat(10_000))).contains("longer than 64 KiB"));
}

/// Rules of the maximum permitted depth do not overflow a small stack when they are evaluated or dropped.
#[test]
fn the_limits_fit_a_small_stack() {
    let work = || {
        let mut text = format!("r: \"{}rule:a0\"\n", "not ".repeat(390));
        text.push_str(&(0..190).map(|i| format!("a{i}: rule:a{}\n", i + 1)).collect::<String>());
        text.push_str("a190: role:x\n");
        let rules = compile_file(&text).unwrap();
        let caller = creds(&project_caller("p", &["x"]));
        assert!(rules.enforce("r", &caller, &PolicyTarget::caller(&caller)).allowed);
        assert!(rules.explain("r", &caller, &PolicyTarget::caller(&caller)).allowed);
        drop(rules.clone());
    };
    std::thread::Builder::new().stack_size(1024 * 1024).spawn(work).unwrap().join().unwrap();
}

/// Rules passed directly (not in a file) may contain cycles. Evaluation then fails without a stack overflow.
#[test]
fn endless_bare_rules_are_rejected() {
    let work = || {
        let deep = format!("{}rule:r", "not ".repeat(398));
        for rule in [deep.as_str(), "rule:r", "rule:r and rule:r", "not rule:r or rule:r", "rule:nope"] {
            let line =
                json!({"rules": {"r": rule, "default": "rule:r"}, "rule": "r", "creds": {}, "target": {}});
            let mut out = Vec::new();
            let summary = eval(line.to_string().as_bytes(), &mut out).unwrap();
            assert_eq!(summary.rejected, 1, "{rule}");
        }
    };
    std::thread::Builder::new().stack_size(1024 * 1024).spawn(work).unwrap().join().unwrap();
}

#[test]
fn remarks_point_out_what_is_probably_not_meant() {
    let text = "'baremetal:node:get': ''\n\
                'baremetal:node:gte': role:x\n\
                'baremetal:node:list': role:x and\n\
                'baremetal:node:list_all': rule:helper or rule:nope or is_admim:True\n\
                helper: user_id:%(maintenance.asserter)s or typo\n\
                helper: user_id:%(maintenance.asserted_by)s or typo\n";
    let rules = compile_file(text).unwrap();
    let warnings: Vec<_> = rules.warnings().iter().map(ToString::to_string).collect();
    for expected in [
        "policy.yaml:1: rule 'baremetal:node:get': the rule is empty, so everybody passes",
        "policy.yaml:2: rule 'baremetal:node:gte': nothing asks for this rule and no other rule names it",
        "policy.yaml:3: rule 'baremetal:node:list': the rule can never hold, because an operator or a parenthesis lacks its check",
        "policy.yaml:4: rule 'baremetal:node:list_all': the check 'rule:nope' names a rule that does not exist",
        "policy.yaml:4: rule 'baremetal:node:list_all': the check 'is_admim:True' reads the credential 'is_admim'",
        "policy.yaml:5: rule 'helper': the name appears here and on line 6",
        "policy.yaml:6: rule 'helper': the check 'typo' is malformed",
    ] {
        assert!(warnings.iter().any(|line| line.starts_with(expected)), "{expected} is not in {warnings:#?}");
    }
    assert!(
        warnings.iter().any(|line| line.contains("'baremetal:node:get': this older name also replaces")),
        "{warnings:#?}"
    );
    assert_eq!(warnings.len(), 8, "{warnings:#?}");
}

#[test]
fn later_files_win_and_a_broken_one_refuses_all() {
    let member = creds(&project_caller("p", &["member"]));
    let is_allowed = |sources: &[Source<'_>]| {
        Rules::compile(sources, &RuleSettings::default())
            .map(|rules| rules.enforce("show_password", &member, &PolicyTarget::caller(&member)).allowed)
    };
    let main = Source { name: "policy.yaml", text: "show_password: role:member\n" };
    let deny = Source { name: "policy.d/10.yaml", text: "show_password: '!'\n" };
    let broken = Source { name: "policy.d/20.yaml", text: "show_password: no\n" };
    assert_eq!(is_allowed(&[]), Ok(false));
    assert_eq!(is_allowed(&[main]), Ok(true));
    assert_eq!(is_allowed(&[main, deny]), Ok(false));
    assert_eq!(is_allowed(&[deny, main]), Ok(true));
    let error = is_allowed(&[main, broken]).unwrap_err();
    assert!(error.to_string().starts_with("policy.d/20.yaml:1: rule 'show_password': "), "{error}");
}

#[test]
fn a_file_that_only_repeats_a_default_is_not_remarked_on() {
    let rules =
        compile_file("is_admin:  'rule:admin_api  OR (rule:is_member and role:baremetal_admin)'\n").unwrap();
    assert_eq!(rules.warnings(), []);
    assert_eq!(rules.normal_form("is_admin"), built_in().normal_form("is_admin"));
}

/// The example policy files in the guide load without warnings.
#[test]
fn the_guides_examples_can_be_loaded() {
    let guide = std::fs::read_to_string(workspace().join("docs/policy.md")).unwrap();
    let examples: Vec<_> =
        guide.split("```yaml\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect();
    assert!(examples.len() >= 2);
    for example in examples {
        let rules = compile_file(example).unwrap_or_else(|error| panic!("{example}: {error}"));
        assert_eq!(rules.warnings(), [], "{example}");
    }
}
