//! CEL conditions on a JSON body.
//!
//! The `cel` crate limits neither time nor memory, so [`Condition::compile`] inserts calls that
//! charge a [`Budget`]: one before every use of a variable, and one for every value that is copied
//! into a list, a map or a sum. The library recurses, so it runs on a thread with a large stack.

mod budget;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use cel::common::value::CowVal;
use cel::parser::Parser;
use cel::{Context, ExecutionError, FunctionContext, IdedExpr, Value};
use net::{ConnectOptions, Endpoint, Host, Trace};

use super::Probing;
use super::modules::HttpModule;
use budget::{Budget, MEMORY_MAX};

const LENGTH_MAX: usize = 8 << 10;
/// The deepest nesting of brackets, and of the expression after its macros are expanded.
const NESTING_MAX: u16 = 32;
const DEPTH_MAX: usize = 128;
/// Only the pages that are used take memory.
const STACK: usize = 256 << 20;

/// Users cannot write these names.
const TICK: &str = "@tick";
const COPY: &str = "@copy";

const FUNCTIONS: &str =
    "size contains startsWith endsWith matches int uint double string bytes bool dyn type";
const TYPES: &str = "int uint double string bytes bool list map null_type type";
/// The standard functions that the library has only with its `chrono` feature.
const TIME_FUNCTIONS: &str = "timestamp duration getDate getDayOfMonth getDayOfWeek getDayOfYear \
    getFullYear getHours getMilliseconds getMinutes getMonth getSeconds";

/// Why an expression cannot be used.
#[derive(Debug)]
pub(crate) enum CompileError {
    /// blackbox_exporter rejects it too.
    Invalid(String),
    /// It is valid, but uses the named feature.
    Unsupported(String),
}

pub(crate) struct Condition {
    text: String,
    expression: IdedExpr,
}

impl Condition {
    pub(crate) fn compile(text: &str) -> Result<Self, CompileError> {
        if text.len() > LENGTH_MAX {
            return Err(CompileError::Unsupported("more than 8 KiB".to_owned()));
        }
        let compile = || {
            let parser = Parser::new().max_recursion_depth(NESTING_MAX);
            let parsed = parser.enable_ident_escape_syntax(true).parse(text);
            let mut expression = parsed.map_err(|all| {
                let message = all
                    .errors
                    .first()
                    .map_or("syntax error", |first| &first.msg);
                CompileError::Invalid(message.to_owned())
            })?;
            instrument(&mut expression, &mut vec!["body".to_owned()], 0)?;
            let text = text.to_owned();
            Ok(Self { text, expression })
        };
        on_large_stack(compile).map_err(CompileError::Invalid)?
    }
}

/// Checks the names in `node` and inserts the calls that charge the budget.
fn instrument(
    node: &mut IdedExpr,
    scope: &mut Vec<String>,
    depth: usize,
) -> Result<(), CompileError> {
    if depth > DEPTH_MAX {
        return Err(CompileError::Unsupported(format!(
            "more than {DEPTH_MAX} levels"
        )));
    }

    if matches!(&node.expr, Expr::Ident(name) if scope.contains(name)) {
        wrap(node, TICK);
        return Ok(());
    }

    let mut visit = |child: &mut IdedExpr, is_copied: bool| {
        instrument(child, scope, depth + 1)?;
        if is_copied {
            wrap(child, COPY);
        }
        Ok(())
    };

    match &mut node.expr {
        Expr::Literal(_) => {}
        // The accumulators of macros start with '@'.
        Expr::Ident(name) if name.starts_with('@') || is_listed(TYPES, name) => {}
        Expr::Ident(name) => {
            let message = format!("unknown variable '{name}'; the response is in 'body'");
            return Err(CompileError::Invalid(message));
        }
        Expr::Select(select) => instrument(&mut select.operand, scope, depth + 1)?,
        Expr::Call(call) => {
            check_function(call)?;
            // The library appends in place only if it recognizes the `@result + [x]` of a macro.
            let is_step = matches!(call.args.first(), Some(IdedExpr { expr: Expr::Ident(name), .. }) if name.starts_with('@'));
            let is_sum = call.func_name == operators::ADD && !is_step;
            for child in call.target.as_deref_mut().into_iter().chain(&mut call.args) {
                visit(child, is_sum)?;
            }
        }
        Expr::List(list) => list
            .elements
            .iter_mut()
            .try_for_each(|it| visit(it, true))?,
        Expr::Map(map) => {
            for entry in &mut map.entries {
                if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                    visit(&mut entry.key, true)?;
                    visit(&mut entry.value, true)?;
                }
            }
        }
        Expr::Comprehension(it) => {
            instrument(&mut it.iter_range, scope, depth + 1)?;
            scope.push(it.iter_var.clone());
            instrument(&mut it.loop_step, scope, depth + 1)?;
            scope.pop();
        }
        Expr::Struct(_) | Expr::Unspecified => {
            return Err(CompileError::Unsupported("message literals".to_owned()));
        }
    }
    Ok(())
}

/// Rejects unknown functions, and translates the pattern of `matches` from Go's syntax.
fn check_function(call: &mut CallExpr) -> Result<(), CompileError> {
    let name = &call.func_name;
    if is_listed(TIME_FUNCTIONS, name) {
        return Err(CompileError::Unsupported(format!("{name}()")));
    }
    let is_operator = !name.starts_with(|c: char| c.is_ascii_alphabetic());
    if !is_operator && !is_listed(FUNCTIONS, name) {
        return Err(CompileError::Invalid(format!("unknown function '{name}'")));
    }

    if name != "matches" {
        return Ok(());
    }

    // A search cannot be interrupted, so the server must not supply the pattern.
    let Some(Expr::Literal(LiteralValue::String(pattern))) =
        call.args.last_mut().map(|it| &mut it.expr)
    else {
        return Err(CompileError::Unsupported(
            "matches() with a computed pattern".to_owned(),
        ));
    };
    let translated = config_reader::pattern::from_go(pattern.inner());
    let translated =
        translated.map_err(|reason| CompileError::Invalid(format!("invalid regex: {reason}")))?;
    *pattern = translated.into();
    Ok(())
}

fn is_listed(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

fn wrap(node: &mut IdedExpr, function: &str) {
    let inner = std::mem::take(node);
    node.expr = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args: vec![inner],
    });
}

/// Also turns a panic of the library into an error.
fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> Result<T, String> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("cel".into()).stack_size(STACK);
        let thread = builder.spawn_scoped(scope, work);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        thread
            .join()
            .map_err(|_| "the CEL library panicked; please report this".to_owned())
    })
}

/// Applies the module's CEL rules to `body`. The error is the reason why the probe fails.
pub(super) async fn check(
    probing: &Probing<'_>,
    module: &HttpModule,
    body: &[u8],
) -> Result<(), String> {
    let rules = [
        (&module.json_matches, false),
        (&module.json_not_matches, true),
    ];
    let rules = rules
        .into_iter()
        .filter_map(|(rule, expected)| Some((rule.clone()?, expected)));
    let (rules, body): (Vec<_>, _) = (rules.collect(), body.to_vec());

    // The evaluation opens no connection, and needs a `Run` only for the shared threads.
    let options = ConnectOptions::new(Endpoint {
        host: Host::Name("localhost".into()),
        port: 1,
    });
    let trace = Trace::start();
    let run = probing.run(&options, &trace);
    let until = run.until;

    let memory = body.len().saturating_mul(32).min(MEMORY_MAX);
    let work = move |limit: Instant| on_large_stack(|| evaluate(&rules, &body, limit.min(until)))?;
    run.evaluate(memory, work)
        .await
        .map_err(|error| error.description())?
}

/// The type of a function that receives its arguments without copying them.
type Native = Box<
    dyn for<'a, 'v> Fn(&mut FunctionContext<'a, 'v>) -> Result<CowVal<'a, 'v>, ExecutionError>
        + Send
        + Sync,
>;

/// Each rule is a condition and the result that it must have.
fn evaluate(rules: &[(Arc<Condition>, bool)], body: &[u8], until: Instant) -> Result<(), String> {
    let budget = Arc::new(Budget::new(until));
    let mut context = Context::default();
    context.add_variable_as_val("body", budget.parse(body)?);

    for name in [TICK, COPY] {
        let budget = Arc::clone(&budget);
        let function: Native = Box::new(move |call| {
            let value = call
                .args
                .pop()
                .ok_or(ExecutionError::MissingArgumentOrTarget)?;
            let charged = match name {
                TICK => budget.charge(0),
                _ => budget.charge_for(value.as_ref()),
            };
            charged.map_err(|reason| ExecutionError::function_error(name, reason))?;
            Ok(value)
        });
        let added = context.add_function::<Native, _>(name, function);
        added.map_err(|error| error.to_string())?;
    }

    for (Condition { text, expression }, expected) in
        rules.iter().map(|(it, expected)| (&**it, expected))
    {
        let result = context.resolve(expression);
        // `||`, `&&` and macros can discard the error of an exhausted budget.
        budget.charge(0)?;
        match result {
            Ok(Value::Bool(found)) if found == *expected => {}
            Ok(Value::Bool(found)) => return Err(format!("the CEL expression is {found}: {text}")),
            Ok(_) => return Err(format!("the CEL expression is not a boolean: {text}")),
            Err(error) => return Err(format!("cannot evaluate the CEL expression: {error}")),
        }
    }
    Ok(())
}
