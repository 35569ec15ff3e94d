//! The `exchange` commands, which manage exchanges and bindings, and the `publish` command.

use oncue_api_types::client::{
    BindingChanged, BindingRule, BindingView, BindingsPage, ExchangeView, ExchangesPage,
    PublishAnswer, RouteTrace,
};
use oncue_api_types::{argument_of_text, arguments_to_bind, binding_to_raw};
use oncue_core::code::Code;
use oncue_core::definition::{Raw, dropped_parts};
use oncue_core::escape::encode_url_part;
use oncue_core::exchange::{Argument, Arguments, Binding, Destination, ExchangeName};
use oncue_core::names::QueueName;
use oncue_terminal::cells;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::table::Table;
use oncue_terminal::render::text::escape_line;
use oncue_terminal::render::time::number_of;
use serde_json::{Map, Value, json};

use super::{Context, dangling, done, put};
use crate::args::exchange::{
    BindArgs, BindingsArgs, DefineArgs, DeleteArgs, ExchangeCommand, PublishArgs, RouteArgs,
};
use crate::client::{Request, decode};

/// The number of bindings that `exchange show` lists.
const SHOWN_BINDINGS: usize = 100;

pub(super) fn run(context: &Context, command: &ExchangeCommand) -> Result<(), Failure> {
    match command {
        ExchangeCommand::List => {
            let answer = context.client.list("exchanges", &[], None)?;
            context.present(&answer, |page: ExchangesPage| {
                let empty =
                    "no exchange is listed, because the token has no permission for any exchange";
                context.screen.table(&exchanges(&page.exchanges), empty)?;
                if !page.exchanges.is_empty() {
                    context.screen.say(
                        "the BINDINGS column counts a binding only if you have the right to \
                            see its destination",
                    );
                }
                Ok(())
            })
        }
        ExchangeCommand::Show(args) => show(context, &args.exchange),
        ExchangeCommand::Define(args) => define(context, args),
        ExchangeCommand::Delete(args) => delete(context, args),
        ExchangeCommand::Bind(args) => bind(context, args),
        ExchangeCommand::Unbind(args) => unbind(context, args),
        ExchangeCommand::Bindings(args) => list_bindings(context, args),
        ExchangeCommand::Route(args) => route(context, args),
    }
}

/// Returns an exchange's name for display. The default exchange has an empty name and is shown as
/// `(default)`.
fn shown(name: &str) -> &str {
    if name.is_empty() { "(default)" } else { name }
}

fn exchanges(exchanges: &[ExchangeView]) -> Table {
    let titles = [
        "EXCHANGE",
        "TYPE",
        ">BINDINGS",
        ">PUBLISHED",
        ">UNROUTABLE",
        "ATTRIBUTES",
    ];
    let mut table = Table::new(&titles);
    for it in exchanges {
        let flags = [
            (!it.durable, "non-durable"),
            (it.auto_delete, "auto-delete"),
            (it.internal, "internal"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        let mut attributes = Vec::from_iter(flags.map(|(_, word)| word.to_owned()));
        attributes.extend((it.alternate.iter()).map(|name| format!("alternate={}", shown(name))));
        let name = shown(&it.name);
        table.row(cells![
            name,
            it.kind,
            it.bindings,
            it.published,
            it.unroutable,
            attributes
        ]);
    }
    table
}

fn destination(rule: &BindingRule) -> String {
    match (&rule.queue, &rule.to_exchange) {
        (Some(queue), _) => format!("queue {queue}"),
        (None, to) => format!("exchange {}", shown(to.as_deref().unwrap_or_default())),
    }
}

/// Describes what a binding matches: its key, followed by its arguments.
fn condition(rule: &BindingRule) -> String {
    let key = Some(rule.key.clone()).filter(|key| !key.is_empty());
    let arguments = rule.arguments.iter();
    let arguments =
        arguments.map(
            |(name, value)| match serde_json::from_value::<Vec<u8>>(value.clone()) {
                Ok(bytes) => format!("{name}={}", Argument::Encoded(bytes)),
                Err(_) => format!("{name}={value}"),
            },
        );
    Vec::from_iter(key.into_iter().chain(arguments)).join(" ")
}

fn bindings(bindings: &[BindingView]) -> Table {
    let mut table = Table::new(&["EXCHANGE", "MATCHES", "DESTINATION", "LIFETIME"]);
    for it in bindings {
        let lifetime = match &it.plugin {
            Some(plugin) => format!("manifest of {plugin}"),
            None if it.durable => "durable".to_owned(),
            None => "transient".to_owned(),
        };
        let rule = &it.rule;
        table.row(cells![
            rule.exchange,
            condition(rule),
            destination(rule),
            lifetime
        ]);
    }
    table
}

/// Prints a table of bindings, and a note that it lists only those that the user may see. The note
/// is always printed, so that its presence does not reveal that hidden bindings exist.
fn print_bindings(context: &Context, page: &BindingsPage) -> Result<(), Failure> {
    let screen = &context.screen;
    screen.table(&bindings(&page.bindings), "no binding was found")?;
    screen.say(
        "a binding is listed only if you have the right to see both its exchange and its \
        destination",
    );
    Ok(())
}

fn list_bindings(context: &Context, args: &BindingsArgs) -> Result<(), Failure> {
    let query = [
        ("exchange", args.exchange.as_ref().map(ExchangeName::as_str)),
        ("queue", args.queue.as_ref().map(QueueName::as_str)),
    ];
    let answer = context.client.list("bindings", &query, None)?;
    context.present(&answer, |page: BindingsPage| {
        if page.bindings.is_empty() {
            dangling::warn_of_unknown_queue(context, args.queue.as_ref());
        }
        print_bindings(context, &page)
    })
}

fn show(context: &Context, name: &ExchangeName) -> Result<(), Failure> {
    let screen = &context.screen;
    context.show(
        Request::get(&["exchanges", name.as_str()]),
        |view: ExchangeView| {
            screen.headline(&format!("exchange \"{name}\""))?;
            let mut facts = Table::new(&["", ""]);
            facts.row(cells!["type", view.kind]);
            facts.row(cells!["durable", view.durable]);
            facts.row(cells!["auto-delete", view.auto_delete]);
            facts.row(cells!["internal", view.internal]);
            facts.row(cells!["alternate", view.alternate.as_deref().map(shown)]);
            facts.row(cells!["subscribers", view.subscribers]);
            facts.row(cells!["published", view.published]);
            facts.row(cells!["unroutable", view.unroutable]);
            screen.table(&facts, "")?;
            screen.line("")?;
            let query = [("exchange", Some(name.as_str()))];
            let page = context
                .client
                .list("bindings", &query, Some(SHOWN_BINDINGS))?;
            let page: BindingsPage = decode(&page)?;
            print_bindings(context, &page)?;
            if page.next.is_some() {
                screen.say("more bindings exist; run \"oncue exchange bindings\" to list them all");
            }
            Ok(())
        },
    )
}

fn define(context: &Context, args: &DefineArgs) -> Result<(), Failure> {
    let name = &args.name.exchange;
    let patterns = |list: &str| {
        let patterns = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        json!(Vec::from_iter(patterns))
    };
    let fields = [
        ("type", args.kind.map(|kind| json!(kind.as_str()))),
        ("alternate", args.alternate.as_deref().map(Value::from)),
        ("subscribers", args.subscribers.as_deref().map(patterns)),
        ("internal", args.internal.map(Value::Bool)),
        ("auto-delete", args.auto_delete.map(Value::Bool)),
    ];
    let given = fields.into_iter();
    let given = Map::from_iter(given.filter_map(|(name, value)| Some((name.to_owned(), value?))));
    let request = Request::put(&["exchanges", name.as_str()], &Value::Object(given));
    let read = |_| {
        context
            .client
            .read(Request::get(&["exchanges", name.as_str()]))
            .ok()
    };
    let before = args.subscribers.as_ref().and_then(read);
    let answer = context.client.send(request)?;
    if let Some(before) = before {
        warn_of_dropped_subscribers(context, before, decode(&answer.json()?)?);
    }
    if let Some(alternate) = args.alternate.as_deref().filter(|it| !it.is_empty())
        && dangling::is_missing(context, &["exchanges", alternate])
    {
        context.screen.say(&format!(
            "warning: alternate exchange \"{alternate}\" does not exist, so messages that match \
             no binding are not kept until you define that exchange"
        ));
    }
    let what = match answer.status {
        201 => "is defined",
        _ => "already existed and now has the given attributes",
    };
    done(
        context,
        &answer.json()?,
        &format!("exchange \"{name}\" {what}"),
    )
}

fn warn_of_dropped_subscribers(context: &Context, before: ExchangeView, after: ExchangeView) {
    let subscribers = |view: ExchangeView| {
        let patterns = view.subscribers.into_iter().map(Raw::Text);
        [("subscribers", Raw::List(patterns.collect()))]
    };
    for warning in dropped_parts(&subscribers(before), &subscribers(after), |_| true) {
        context.screen.say(&format!("warning: {warning}"));
    }
}

fn delete(context: &Context, args: &DeleteArgs) -> Result<(), Failure> {
    let name = &args.name.exchange;
    if args.force {
        let what = format!("deleting exchange \"{name}\" with its bindings");
        context.screen.confirm(&what, name.as_str(), args.yes)?;
    }
    let request = Request::delete(&["exchanges", name.as_str()]);
    let request = request.query("force", args.force.then_some(true));
    context
        .perform(request, &format!("exchange \"{name}\" is deleted"))
        .map_err(suggest_force)?;
    dangling::warn_of_dead_lettering(context, name.as_str());
    dangling::warn_of_alternates(context, name.as_str());
    Ok(())
}

/// Adds a hint on `--force` if bindings prevented the deletion of an exchange.
fn suggest_force(mut failure: Failure) -> Failure {
    if failure.code == Some(Code::ExchangeInUse) {
        let hint = "--force deletes the exchange and all its incoming and outgoing bindings, \
            including any that your token cannot see. The bound destinations stop receiving \
            messages from this exchange";
        failure.faults.push(hint.to_owned());
    }
    failure
}

fn binding_of(args: &BindArgs, arguments: Arguments) -> Result<Binding, Failure> {
    let queue = args.queue.clone().map(Destination::Queue);
    let destination = queue.or_else(|| args.to_exchange.clone().map(Destination::Exchange));
    let missing = || {
        Failure::new(
            Exit::Usage,
            "the binding has no destination; name a queue, or use --to-exchange",
        )
    };
    Ok(Binding {
        source: args.source.exchange.clone(),
        destination: destination.ok_or_else(missing)?,
        key: args.key.clone().unwrap_or_default(),
        arguments,
    })
}

fn bind(context: &Context, args: &BindArgs) -> Result<(), Failure> {
    let arguments = arguments_to_bind(&args.argument);
    let arguments = arguments.map_err(|message| Failure::new(Exit::Usage, message))?;
    let binding = binding_of(args, arguments)?;
    let request = Request::post(&["bindings"]).json(&binding_to_raw(&binding));
    let answer = context.client.ask(request)?;
    let BindingChanged { changed, warning } = decode(&answer)?;
    if let Some(warning) = warning {
        let warning = escape_line(&warning);
        context.screen.say(&format!("warning: {warning}"));
    }
    let what = match changed {
        true => "is added",
        false => "already existed",
    };
    done(
        context,
        &answer,
        &format!("the binding from {binding} {what}"),
    )
}

fn unbind(context: &Context, args: &BindArgs) -> Result<(), Failure> {
    let given = args.argument.iter();
    let given = given.map(|(name, value)| (name.clone(), argument_of_text(value)));
    let binding = binding_of(args, Arguments(given.collect()))?;
    let source = binding.source.as_str();
    let was_visible = !dangling::is_missing(context, &["exchanges", source]);
    let request = Request::post(&["bindings", "remove"]).json(&binding_to_raw(&binding));
    let answer = context.client.ask(request)?;
    if !decode::<BindingChanged>(&answer)?.changed {
        let message = format!(
            "there is no binding from {binding}; see \"oncue exchange bindings\" for the exact \
             key and arguments"
        );
        return Err(Failure::new(Exit::NotFound, message));
    }
    if was_visible && dangling::is_missing(context, &["exchanges", source]) {
        context.screen.say(&format!(
            "warning: auto-delete exchange \"{name}\" lost its last binding, so it is deleted. \
             Any bindings from other exchanges to this exchange are also deleted",
            name = binding.source
        ));
        dangling::warn_of_dead_lettering(context, source);
        dangling::warn_of_alternates(context, source);
    }
    done(
        context,
        &answer,
        &format!("the binding from {binding} is removed"),
    )
}

fn route(context: &Context, args: &RouteArgs) -> Result<(), Failure> {
    let pairs = args.property.iter();
    let pairs =
        pairs.map(|(name, value)| [encode_url_part(name), encode_url_part(value)].join("="));
    let properties = Some(Vec::from_iter(pairs).join("&")).filter(|it| !it.is_empty());
    let request = Request::get(&["exchanges", args.name.exchange.as_str(), "route"]);
    let request = request
        .query("key", args.key.as_ref())
        .query("properties", properties);
    context.show(request, |trace: RouteTrace| {
        context.screen.headline(&escape_line(&verdict(&trace)))?;
        if trace.steps.is_empty() {
            return Ok(());
        }
        let mut table = Table::new(&["EXCHANGE", "MATCHES", "DESTINATION"]);
        for step in &trace.steps {
            let matches = match step.alternate {
                true => "(no binding: alternate exchange)".to_owned(),
                false => condition(&step.rule),
            };
            table.row(cells![step.rule.exchange, matches, destination(&step.rule)]);
        }
        context.screen.line("")?;
        context.screen.table(&table, "")
    })
}

fn verdict(trace: &RouteTrace) -> String {
    let count = trace.queues.len() as u64 + trace.unlisted;
    let mut names = trace.queues.clone();
    let hidden = trace.unlisted;
    names.extend((hidden > 0).then(|| format!("{hidden} more that you have no right to see")));
    match count {
        0 => "the message would reach no queue".to_owned(),
        _ if trace.queues.is_empty() => format!(
            "the message would reach {hidden_queues} that you have no right to see",
            hidden_queues = number_of(count, "queue")
        ),
        _ => format!(
            "the message would reach {}: {}",
            number_of(count, "queue"),
            names.join(", ")
        ),
    }
}

/// Publishes one message.
pub(super) fn publish(context: &Context, args: &PublishArgs) -> Result<(), Failure> {
    let name = &args.name.exchange;
    put::warn_of_zero_expiry(context, args.fields.expiry.as_deref());
    let request = Request::post(&["exchanges", name.as_str(), "messages"])
        .query("key", Some(&args.key))
        .query("allow-unroutable", args.allow_unroutable.then_some(true))
        .body(put::read_body(&args.source)?)
        .when_unknown(
            "it is unknown whether the message was published. A retry could create a duplicate. If \
             the first attempt had an --idempotency-key, retry with the same key to prevent that",
        );
    let answer = context
        .client
        .ask(put::with_fields(request, &args.fields)?)?;
    let PublishAnswer { queues, repeated } = decode(&answer)?;
    let sentence = match queues {
        _ if repeated => format!(
            "exchange \"{name}\": duplicate skipped; a message with this idempotency key was \
             already published"
        ),
        0 => format!("exchange \"{name}\": no queue matched, so the message was dropped"),
        queues => format!(
            "exchange \"{name}\": published to {}",
            number_of(queues.into(), "queue")
        ),
    };
    done(context, &answer, &sentence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_argument_is_shown_as_its_value() {
        let arguments = json!({
            "d": [0, 68, 1, 0, 0, 0, 15],
            "n": 5,
            "t": [0, 84, 0, 0, 0, 0, 0, 0, 0, 9],
        });
        let rule = json!({ "exchange": "x", "queue": "q", "key": "", "arguments": arguments });
        let rule: BindingRule = serde_json::from_value(rule).expect("a rule");
        assert_eq!(condition(&rule), "d=decimal(1.5) n=5 t=timestamp(9)");
    }

    #[test]
    fn force_is_suggested_only_for_an_exchange_with_bindings() {
        let hints = |code| suggest_force(Failure::coded(code, "no")).faults;
        assert!(hints(Code::ExchangeInUse).concat().contains("--force"));
        assert!(hints(Code::NotPermitted).is_empty());
    }
}
