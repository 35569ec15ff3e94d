//! The `token` commands, which work on the data directory whether or not a host is running.

use std::path::{Path, PathBuf};

use oncue_access::identity::{Grants, Identity, Role};
use oncue_access::tokens::{NewToken, Token, Tokens, TokensError};
use oncue_access::{Owner, tokens};
use oncue_core::code::Code;
use oncue_daemon::config::{Config, TOKEN_VARIABLE};
use oncue_daemon::home::{make_data, refuse_store_directory};
use oncue_manager::{Clock as _, SystemClock};
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::time::format_timestamp;
use serde_json::{Value, json};

use super::data_dir::{Effect, refuse_other_host};
use super::{Context, durable_output};
use crate::args::Cli;
use crate::args::token::{CreateArgs, DataArgs, TokenCommand};

/// Runs a `token` subcommand.
pub(super) fn run(context: &Context, cli: &Cli, command: &TokenCommand) -> Result<(), Failure> {
    let path = |data: &DataArgs| -> Result<PathBuf, Failure> {
        let mut flags = cli.globals.flags();
        flags.extend(data.flags());
        let config = Config::load(flags, cli.globals.config.as_deref())?;
        let effect = match command {
            TokenCommand::Create(_) | TokenCommand::List(_) => Effect::Keeps,
            TokenCommand::Revoke(_) => Effect::Removes,
        };
        refuse_other_host(context, &config, "token", effect).map_err(|failure| {
            failure.with_faults(vec![
                "you can also manage tokens in the host's web console".to_owned(),
            ])
        })?;
        let directory = Path::new(config.text("data-dir"));
        // A running host locks its store directory, so a change of tokens there would wait forever.
        refuse_store_directory(directory)?;
        Ok(Tokens::path(directory))
    };
    match command {
        TokenCommand::Create(args) => create(context, args, &path(&args.data)?),
        TokenCommand::List(data) => list(context, &path(data)?),
        TokenCommand::Revoke(args) => revoke(context, &args.name, &path(&args.data)?),
    }
}

fn failed(error: &TokensError) -> Failure {
    let code = match error {
        TokensError::Unknown(_) => Code::NotFound,
        _ => Code::InvalidConfiguration,
    };
    Failure::coded(code, error)
}

fn create(context: &Context, args: &CreateArgs, path: &Path) -> Result<(), Failure> {
    durable_output::require_open()?;
    let data = path.parent().unwrap_or(Path::new("."));
    make_data(data).map_err(|error| {
        let message = format!(
            "data directory \"{}\" cannot be created: {error}",
            data.display()
        );
        Failure::coded(Code::InvalidConfiguration, message)
    })?;
    let created = SystemClock.now().0;
    let expires = args.expires.map(|time| created.saturating_add(time));
    let identity = Identity {
        name: args.name.clone(),
        role: args.role,
        grants: Grants {
            put: args.put.clone(),
            get: args.get.clone(),
            browse: args.browse.clone(),
            define: args.define.clone(),
            operate: args.operate.clone(),
            bind: args.bind.clone(),
            work: args.work.clone(),
            transfer: args.transfer.clone(),
            publish: args.publish.clone(),
            subscribe: args.subscribe.clone(),
            define_exchange: args.define_exchange.clone(),
            secrets: args.secrets.clone(),
            sends_as: args.sends_as.clone(),
        },
    };
    explain_patterns(context, &identity.grants);
    let new = NewToken {
        identity,
        created,
        expires,
    };
    warn_if_missing(context, path);
    let token = tokens::create(path, new).map_err(|error| failed(&error))?;
    let is_first = read(path)?.all().len() == 1;
    if context.screen.is_json() {
        context.screen.json(&json!({
            "name": args.name, "role": args.role.as_str(), "created": created,
            "expires": expires, "token": token,
        }))?;
    } else {
        context.screen.line(&token)?;
        say_where(context, args, path);
    }
    if !Owner::of(data).is_ok_and(|owner| owner.has_served) {
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        context.screen.say(&format!(
            "the token was saved in data directory \"{directory}\", but no host has run on that \
             directory yet. If your host uses another directory, it will not accept this token, so \
             create the token there with --data-dir",
            directory = data.display()
        ));
    }
    if tokens::shared::is_pending(path) {
        context.screen.say(
            "the other hosts do not accept the token yet. They will receive the token when this \
             host is running and can reach the database",
        );
    }
    if is_first {
        warn(context, args.role, data);
    }
    Ok(())
}

/// Warns about name patterns in a token's permissions that are valid but probably mistaken. For
/// example, a RabbitMQ user may write `.*`, but oncue's patterns are not regular expressions.
fn explain_patterns(context: &Context, grants: &Grants) {
    for (right, patterns) in grants.lists() {
        for text in patterns.iter().map(|it| it.as_str()) {
            if text.starts_with(".*") {
                context.screen.say(&format!(
                    "warning: --{right} '{text}' matches only names that start with a dot, because \
                     a pattern is not a regular expression; use * for any characters"
                ));
            } else if text.contains('@') {
                context.screen.say(&format!(
                    "hint: in --{right} '{text}', the text after @ is read as the name of a queue \
                     manager. If the @ is part of an AMQP queue's name, write it as the escape \
                     sequence ~40: '{escaped}'",
                    escaped = text.replace('@', "~40")
                ));
            }
        }
    }
}

fn say_where(context: &Context, args: &CreateArgs, path: &Path) {
    context.screen.say(&format!(
        "token \"{name}\" ({role}) was added to {file}; save the token printed above, because it \
         is not shown again",
        name = args.name,
        role = args.role,
        file = path.display()
    ));
}

/// Warns that creating the first token makes the host reject all requests without a token.
fn warn(context: &Context, role: Role, data: &Path) {
    let screen = &context.screen;
    screen.say(if data.join(oncue_daemon::home::COPY).exists() {
        "this host has no other tokens on disk, but the shared store may have some, and those stay \
         valid. To see them, run \"oncue token list\" once this host is running and can reach the \
         database"
    } else {
        "this host has no other tokens"
    });
    screen.say(&format!(
        "authentication is now required. Within a second, a host \
         that uses this data directory refuses every request without a token. Commands read the \
         token from {TOKEN_VARIABLE} or --token-file, the console asks for it at /login, and \
         programs send the header \"authorization: Bearer TOKEN\". Create a separate token for \
         each application"
    ));
    if role != Role::Admin {
        screen.say(&format!(
            "role {role} cannot administer the host; also create an admin token with \"oncue \
             token create NAME --role admin\""
        ));
    }
}

/// Warns if the host's earlier tokens were lost together with their file.
fn warn_if_missing(context: &Context, path: &Path) {
    // A shared store restores the file.
    if tokens::is_missing(path) && !tokens::shared::was_shared(path) {
        context.screen.warn_incomplete(&format!(
            "tokens file \"{}\" is missing, so all earlier tokens are rejected; put the file back, \
             or create a new token for every client",
            path.display()
        ));
    }
}

fn read(path: &Path) -> Result<Tokens, Failure> {
    let tokens = Tokens::read(path).map_err(|error| failed(&error))?;
    Ok(tokens.unwrap_or_default())
}

fn list(context: &Context, path: &Path) -> Result<(), Failure> {
    let data = path.parent().unwrap_or(Path::new("."));
    let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
    if data.try_exists().is_ok_and(|exists| !exists) {
        let message = format!(
            "data directory \"{directory}\" does not exist; give the host's data directory with \
             --data-dir",
            directory = data.display()
        );
        return Err(Failure::coded(Code::NotFound, message));
    }
    warn_if_missing(context, path);
    let tokens = read(path)?;
    for name in tokens.ignored() {
        let notice = tokens::revocations::notice(name);
        context.screen.warn_incomplete(&notice);
    }
    if context.screen.is_json() {
        let all = tokens.all().iter().map(as_json);
        return context.screen.json(&Value::Array(all.collect()));
    }
    let mut table = Table::new(&["NAME", "ROLE", "GRANTS", "CREATED", "EXPIRES"]);
    let now = SystemClock.now().0;
    for token in tokens.all() {
        let expires = token.expires.map_or_else(
            || "never".to_owned(),
            |end| {
                let over = if end <= now { " (expired)" } else { "" };
                format!("{}{over}", format_timestamp(end))
            },
        );
        table.row(vec![
            Cell::new(&token.identity.name),
            Cell::new(token.identity.role.as_str()),
            Cell::new(grants(&token.identity.grants)),
            Cell::new(format_timestamp(token.created)),
            Cell::new(expires),
        ]);
    }
    let none = format!("data directory \"{}\" has no tokens", data.display());
    context.screen.table(&table, &none)
}

/// Returns each permission granted to a token, with the name patterns that it applies to.
fn granted(grants: &Grants) -> Vec<(&'static str, Vec<&str>)> {
    let sends_as = grants.sends_as.iter();
    grants
        .lists()
        .map(|(right, patterns)| (right, patterns.iter().map(|it| it.as_str()).collect()))
        .chain(sends_as.map(|manager| ("sends-as", vec![manager.as_str()])))
        .collect()
}

fn grants(grants: &Grants) -> String {
    let lists = granted(grants).into_iter();
    let written = lists.map(|(right, patterns)| format!("{right}: {}", patterns.join(", ")));
    written.collect::<Vec<_>>().join("; ")
}

fn as_json(token: &Token) -> Value {
    let grants: serde_json::Map<String, Value> = granted(&token.identity.grants)
        .into_iter()
        .map(|(right, patterns)| (right.to_owned(), json!(patterns)))
        .collect();
    json!({
        "name": token.identity.name, "role": token.identity.role.as_str(), "grants": grants,
        "created": token.created, "expires": token.expires,
    })
}

fn revoke(context: &Context, name: &str, path: &Path) -> Result<(), Failure> {
    let left = tokens::revoke(path, name).map_err(|error| failed(&error))?;
    let data = path.parent().unwrap_or(Path::new("."));
    if Owner::of(data).is_ok_and(|owner| owner.has_served) {
        // Open connections and waiting requests keep their rights until the host reloads the file.
        std::thread::sleep(tokens::RELOAD_INTERVAL * 2);
    }
    if context.screen.is_json() {
        return context
            .screen
            .json(&json!({ "revoked": name, "left": left }));
    }
    let then = if left == 0 {
        format!(
            "; no tokens remain, so the host rejects all requests until you create a token. To run \
             without authentication instead, remove {file} and restart the host with --auth off",
            file = path.display()
        )
    } else {
        String::new()
    };
    let file = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let message = format!("token \"{name}\" is revoked in {}{then}", file.display());
    context.screen.say(&message);
    Ok(())
}
