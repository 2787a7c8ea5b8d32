//! Keeps passwords and tokens out of messages, even if the command line is mistyped.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use revd_net::fields::redact;

const HIDDEN: &str = "***";

/// What etcdctl's v2 commands and other tools call a command.
const OTHER_NAMES: [(&[&str], &str); 5] = [
    (&["set", "mk", "update"], "put"),
    (&["rm", "rmdir"], "del"),
    (&["ls", "cat", "keys"], "get"),
    (&["cluster-health"], "endpoint health"),
    (&["backup"], "snapshot save"),
];

/// The value of the flag or variable `name`, without secrets.
pub(super) fn redact_value(name: &str, value: &str) -> String {
    if name.to_ascii_lowercase().ends_with("jwt_token") && !value.is_empty() {
        return HIDDEN.to_owned();
    }
    // A flag whose value is missing takes the next flag as its value.
    match value.split_once('=').filter(|(flag, _)| flag.starts_with('-')) {
        Some((flag, _)) if is_about_credentials(flag) => format!("{flag}={HIDDEN}"),
        _ => redact::value(name, value).into_owned(),
    }
}

/// Removes the passwords of URLs, and of each `--flag=value` that the message quotes.
pub(super) fn redact_message(message: &str, arguments: &[OsString]) -> String {
    let mut message = redact::urls(message).into_owned();
    for argument in arguments.iter().map(|argument| argument.to_string_lossy()) {
        if argument.starts_with('-') && is_about_credentials(&argument) {
            let hidden = redact_value("", &argument);
            message = message.replace(&format!("{argument:?}"), &format!("{hidden:?}"));
            message = message.replace(&*argument, &hidden);
        }
    }
    message
}

fn is_about_credentials(argument: &str) -> bool {
    let argument = argument.to_ascii_lowercase();
    ["user", "usr", "pas", "pw", "secret", "token"].iter().any(|part| argument.contains(part))
        || argument.starts_with("-u")
}

/// Describes a syntax error. If the line has credentials, the word at fault is not quoted: it is
/// the password in `--user NAME PASSWORD`, for example. The value of a known flag is quoted if that
/// flag is not about credentials.
pub(super) fn describe(mut error: clap::Error, arguments: &[OsString]) -> String {
    let has_credentials = arguments.iter().any(|it| is_about_credentials(&it.to_string_lossy()));
    let culprit = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let word = error.get(culprit).map(ToString::to_string).unwrap_or_default();
    // The most similar name is not the command that users of other stores mean.
    let meant = OTHER_NAMES.iter().find(|(names, _)| names.contains(&&*word));
    if let (Some((_, name)), ContextKind::InvalidSubcommand) = (meant, culprit) {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String((*name).to_owned()));
    }
    let is_flag_name = word.starts_with('-')
        && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
        && word.strip_prefix("--password").is_none_or(str::is_empty);
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
    // A flag whose value is missing takes the next flag as its value.
    let is_plain_value = flag.starts_with("--")
        && !is_about_credentials(&flag)
        && (!word.starts_with('-') || word.parse::<f64>().is_ok());
    let is_harmless = word.is_empty()
        || is_flag_name && culprit == ContextKind::InvalidArg
        || is_plain_value && culprit == ContextKind::InvalidValue;
    if has_credentials && !is_harmless {
        error.insert(culprit, ContextValue::String(HIDDEN.to_owned()));
        // These tips repeat the word.
        error.remove(ContextKind::Suggested);
    }
    error.render().to_string().trim_start_matches("error: ").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, value_parser};

    use super::*;

    #[test]
    fn a_password_is_hidden_also_if_the_message_escapes_it() {
        let argument = r#"--user=root:Sek"r3t"#;
        let message = redact_message(&format!("{argument:?} {argument}"), &[argument.into()]);
        assert_eq!(message, r#""--user=***" --user=***"#);
    }

    #[test]
    fn only_the_value_of_a_flag_without_secrets_is_quoted() {
        for (line, quoted) in [
            ("--user a:b --limit x", "'x'"),
            ("--user a:b --limit -1", "'-1'"),
            ("--limit --user=a:b", "'***'"),
            ("--user a b", "'***'"),
        ] {
            let limit = Arg::new("limit").long("limit").allow_hyphen_values(true);
            let command = Command::new("revctl")
                .no_binary_name(true)
                .args([Arg::new("user").long("user"), Arg::new("id").value_parser(["1"])])
                .arg(limit.value_parser(value_parser!(u8)));
            let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
            let text = describe(command.try_get_matches_from(&arguments).unwrap_err(), &arguments);
            assert!(text.contains(quoted), "{line}: {text}");
        }
    }
}
