//! Runs MiniJinja templates within a [`Budget`].
//!
//! MiniJinja's fuel bounds neither time nor memory: it does not pay for comparisons or for the depth of a
//! value, and pays for `tojson` and for printing a list only afterwards. One such instruction can run for
//! hours, allocate gigabytes or overflow the stack. This module rewrites the bytecode so that each operation
//! is paid for before it runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use minijinja::machinery::{self, CodeGenerator, Instruction, Instructions, Token};
use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value};

use super::budget::{Budget, exceeded};
use super::escape::{Escape, urlencode};

/// The longest template string, in bytes.
const SOURCE_MAX: usize = 256 << 10;
/// Limits tokens per tag and `elif` branches, on which the parser recurses, and names.
const CHAIN_MAX: usize = 1_000;
const NAME: &str = "body";
/// The control character on both sides of each value that is escaped after rendering.
pub(super) const MARK: &str = "\u{1}";

/// An environment whose templates share one budget.
pub(crate) struct Sandbox {
    environment: Environment<'static>,
    budget: Arc<Budget>,
    escape: AutoEscape,
}

impl Sandbox {
    pub(crate) fn new(budget: Budget) -> Self {
        let budget = Arc::new(budget);
        let mut environment = Environment::new();
        // Strict, so that `validate` finds misspelled names.
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        // Its output does not depend on its arguments, so its cost is unknown.
        environment.remove_global("debug");
        environment.add_global("__one", 1);

        let [flat, before, after] = [(); 3].map(|()| Arc::clone(&budget));
        environment.add_filter("$flat", move |cost: usize| flat.charge(cost).map(|()| true));
        environment.add_filter("$before", move |operands: Value, name: &str| {
            let list: Vec<Value> = operands.try_iter()?.collect();
            before.operation(name, &list).map(|()| operands)
        });
        environment.add_filter("$after", move |result: &Value, name: &str| {
            after.materialize(name, result)
        });

        // MiniJinja would escape a part of a safe text again, as in `(text | tojson)[1:-1]`.
        environment.add_filter("$sliced", |operands: &Value, part: &Value| {
            Ok::<_, Error>(if operands.get_item_by_index(0)?.is_safe() {
                Value::from_safe_string(part.to_string())
            } else {
                part.clone()
            })
        });
        environment.add_filter("$inserted", |value: &Value| value.clone());
        environment.add_filter("$captured", |text: Value| text);
        environment.add_filter("urlencode", urlencode);

        Self {
            environment,
            budget,
            escape: AutoEscape::None,
        }
    }

    /// A sandbox that writes each value between two [`MARK`]s. Unlike with auto-escaping, a template
    /// cannot opt out with `safe` or `autoescape`.
    pub(crate) fn marking(budget: Budget) -> Self {
        let mut sandbox = Self::new(budget);
        sandbox.environment.set_formatter(|out, _, value| {
            if value.is_none() {
                return Ok(());
            }
            let text = value.to_string().replace(MARK, " ");
            Ok(write!(out, "{MARK}{text}{MARK}")?)
        });
        // The text of a `set` or `filter` block becomes a value as a whole.
        let unmarked = |text: &Value| text.to_string().replace(MARK, "");
        sandbox.environment.add_filter("$captured", unmarked);
        sandbox
    }

    /// A sandbox for the fields of a form, which the caller encodes.
    pub(crate) fn for_fields(budget: Budget) -> Self {
        let mut sandbox = Self::new(budget);
        sandbox
            .environment
            .add_filter("urlencode", |value: &Value| value.clone());
        sandbox
    }

    /// Renders a body whose values are escaped.
    pub(crate) fn render_for(
        mut self,
        escape: Escape,
        source: &str,
        context: &Value,
    ) -> Result<String, Error> {
        escape.install(&mut self.environment);
        self.escape = AutoEscape::Custom(NAME.into());
        let rendered = self.render(&source.replace(MARK, " "), context)?;
        self.budget.charge(rendered.len().saturating_mul(6))?;
        Ok(escape.apply(&rendered))
    }

    pub(crate) fn render(&self, source: &str, context: &Value) -> Result<String, Error> {
        let source = self.prepare(source, false)?;
        let tree = machinery::parse(&source, NAME, SyntaxConfig::default())?;
        let mut code = CodeGenerator::new(NAME, &source);
        code.compile_stmt(&tree);
        self.run(code, context).map(|(_, text)| text)
    }

    pub(crate) fn evaluate(&self, source: &str, context: &Value) -> Result<Value, Error> {
        let source = self.prepare(source, true)?;
        let mut code = CodeGenerator::new(NAME, &source);
        code.compile_expr(&machinery::parse_expr(&source)?);
        let (value, _) = self.run(code, context)?;
        self.budget.read(&value)?;
        Ok(value)
    }

    fn run(&self, code: CodeGenerator<'_>, context: &Value) -> Result<(Value, String), Error> {
        let code = code.finish().0;
        let result = self.execute(&self.environment, &metered(&code, false), context);
        result.map_err(|error| {
            let is_undefined = error.kind() == ErrorKind::UndefinedError;
            match is_undefined
                .then(|| self.last_undefined(&code, context))
                .flatten()
            {
                Some(name) => Error::new(error.kind(), format!("'{name}'")),
                None => error,
            }
        })
    }

    /// Runs a failed program again to find the undefined name, which MiniJinja does not report.
    fn last_undefined(&self, code: &Instructions<'_>, context: &Value) -> Option<String> {
        let mut environment = self.environment.clone();
        let last = Arc::new(Mutex::new(None));
        let found = Arc::clone(&last);
        let budget = Arc::clone(&self.budget);
        environment.add_filter("$named", move |value: &Value, name: &str| {
            if value.is_undefined() {
                *found.lock().unwrap_or_else(PoisonError::into_inner) = Some(name.to_owned());
            }
            budget.charge(64).map(|()| value.clone())
        });
        let error = self
            .execute(&environment, &metered(code, true), context)
            .err()?;
        let name = last.lock().ok()?.take();
        name.filter(|_| error.kind() == ErrorKind::UndefinedError)
    }

    fn execute(
        &self,
        environment: &Environment<'static>,
        code: &Instructions<'_>,
        context: &Value,
    ) -> Result<(Value, String), Error> {
        let mut text = String::new();
        let blocks = BTreeMap::new();
        let (value, _) = machinery::eval(
            environment,
            code,
            context.clone(),
            &blocks,
            &mut machinery::make_string_output(&mut text),
            self.escape.clone(),
        )?;
        Ok((value.unwrap_or_default(), text))
    }

    /// Bounds the compiler's work, and returns the source to compile.
    fn prepare(&self, source: &str, is_expression: bool) -> Result<String, Error> {
        if source.len() > SOURCE_MAX {
            return Err(exceeded("the template is longer than 256 KiB"));
        }
        self.budget.charge(source.len() * 32)?;

        let mut prepared = String::new();
        let mut copied = 0;
        let mut tag = 0;
        let mut tokens = 0;
        let mut joins = 0;
        let mut branches = 0;
        let mut starts_argument = false;

        for token in machinery::tokenize(source, is_expression, SyntaxConfig::default()) {
            let (token, span) = token?;
            let end = span.end_offset as usize;
            match token {
                Token::VariableStart | Token::BlockStart => (tag, tokens, joins) = (end, 0, 0),
                Token::Ident("elif") => branches += 1,
                Token::Ident(name) if name.len() > CHAIN_MAX => {
                    return Err(exceeded("a name has more than 1,000 characters"));
                }
                // Constant folding copies the operands again at each level of a chain.
                Token::Tilde | Token::Plus => {
                    joins += 1;
                    self.budget.charge(joins * (end - tag) / 16)?;
                }
                // A variable factor keeps the compiler from folding `"x" * 99999999` unmetered.
                Token::Mul if !starts_argument => {
                    prepared.extend([&source[copied..end], " __one *"]);
                    copied = end;
                }
                _ => {}
            }

            starts_argument = matches!(token, Token::ParenOpen | Token::Comma);
            tokens += 1;
            if tokens.max(branches) > CHAIN_MAX {
                return Err(exceeded(
                    "the template has more than 1,000 tokens in one tag, or more than \
                         1,000 'elif' branches",
                ));
            }
        }

        Ok(prepared + &source[copied..])
    }
}

/// The same program with calls to the budget around its instructions. If `names_values`, it also passes each
/// variable and attribute to the filter `$named`.
fn metered<'s>(code: &Instructions<'s>, names_values: bool) -> Instructions<'s> {
    use Instruction as I;
    let call = |filter, arguments| I::ApplyFilter(filter, Some(arguments), !0);
    let flat = |cost: usize| [I::LoadConst(cost.into()), call("$flat", 1), I::DiscardTop];

    let mut all = Vec::new();
    let mut moved = Vec::new();
    for (at, instruction) in (0..).map_while(|at| Some((at, code.get(at)?))) {
        if names_values
            && let Some(name) = name_before(code, at, 8)
            && !name.contains("labels.")
        {
            all.extend([I::LoadConst(name.into()), call("$named", 2)]);
        }
        moved.push(all.len());
        match instruction {
            I::EmitRaw(text) => all.extend(flat(text.len())),
            // Pays for the constant-time instructions of the loop's body.
            I::Iterate(end) => all.extend(flat(64 + 4 * end.abs_diff(at) as usize)),
            _ => {}
        }

        let Some((name, count)) = operands(instruction) else {
            all.push(instruction.clone());
            all.extend(matches!(instruction, I::EndCapture).then(|| call("$captured", 1)));
            continue;
        };

        all.extend([I::BuildList(count), I::LoadConst(name.into())]);
        all.push(call("$before", 2));
        let is_slice = matches!(instruction, I::Slice);
        all.extend(is_slice.then_some(I::DupTop));
        all.push(I::UnpackLists(1));
        // Unpacking pushes the count, which only an instruction without a fixed count expects.
        all.extend(count.map(|_| I::DiscardTop));
        all.extend(matches!(instruction, I::Emit).then(|| call("$inserted", 1)));
        all.push(instruction.clone());
        all.extend(is_slice.then(|| call("$sliced", 2)));

        if let I::Add
        | I::Mul
        | I::Slice
        | I::ApplyFilter(..)
        | I::CallFunction(..)
        | I::CallObject(_)
        | I::CallMethod(..) = instruction
        {
            all.extend([I::LoadConst(name.into()), call("$after", 2)]);
        }
    }

    moved.push(all.len());
    let mut metered = Instructions::new(NAME, code.source());
    for mut instruction in all {
        if let I::Iterate(to)
        | I::Jump(to)
        | I::JumpIfFalse(to)
        | I::JumpIfFalseOrPop(to)
        | I::JumpIfTrueOrPop(to) = &mut instruction
        {
            *to = u32::try_from(moved[*to as usize]).expect("the source is bounded");
        }
        metered.add(instruction);
    }
    metered
}

/// The last `depth` parts of the name, such as `items[0].name`, that the instructions before `end` look up.
fn name_before(code: &Instructions<'_>, end: u32, depth: u8) -> Option<String> {
    let at = end.checked_sub(1)?;
    let depth = depth.checked_sub(1)?;
    let parent = |end| name_before(code, end, depth).unwrap_or_default();
    match (code.get(at.saturating_sub(1))?, code.get(at)?) {
        (_, Instruction::Lookup(name)) => Some((*name).to_owned()),
        (_, Instruction::GetAttr(name)) => Some(format!("{}.{name}", parent(at))),
        (Instruction::LoadConst(key), Instruction::GetItem) => {
            Some(format!("{}[{key:?}]", parent(at - 1)))
        }
        _ => None,
    }
}

/// The name and operand count of an instruction whose cost depends on its operands. A count of
/// `None` is on the stack. The match is exhaustive so that a new instruction fails the build.
fn operands<'s>(instruction: &Instruction<'s>) -> Option<(&'s str, Option<usize>)> {
    use Instruction as I;
    Some(match *instruction {
        I::ApplyFilter(name, count, _) => (name, count.map(usize::from)),
        I::PerformTest(_, count, _) | I::CallFunction(_, count) | I::CallObject(count) => {
            ("$read", count.map(usize::from))
        }
        I::CallMethod(_, count) => ("$method", count.map(usize::from)),
        I::SetAttr(_) => ("$assign", Some(2)),
        I::Mul => ("$multiply", Some(2)),
        I::GetItem => ("$index", Some(2)),
        I::Slice => ("$slice", Some(4)),
        I::Not | I::JumpIfFalse(_) | I::JumpIfFalseOrPop(_) | I::JumpIfTrueOrPop(_) => {
            ("length", Some(1))
        }
        I::BuildList(count) | I::BuildTuple(count) => ("$read", count),
        I::BuildMap(pairs) | I::BuildKwargs(pairs) => ("$read", Some(2 * pairs)),
        I::MergeKwargs(count) | I::UnpackLists(count) => ("zip", Some(count)),
        I::UnpackList(_) => ("list", Some(1)),
        I::Emit => ("$read", Some(1)),
        I::Add
        | I::StringConcat
        | I::In
        | I::CompareAndPreserve(_)
        | I::Eq
        | I::Ne
        | I::Gt
        | I::Gte
        | I::Lt
        | I::Lte => ("$read", Some(2)),
        I::EmitRaw(_)
        | I::StoreLocal(_)
        | I::Lookup(_)
        | I::GetAttr(_)
        | I::LoadConst(_)
        | I::Sub
        | I::Div
        | I::IntDiv
        | I::Rem
        | I::Pow
        | I::Neg
        | I::PushLoop(_)
        | I::PushWith
        | I::Iterate(_)
        | I::PushDidNotIterate
        | I::PopFrame
        | I::PopLoopFrame
        | I::Jump(_)
        | I::PushAutoEscape
        | I::PopAutoEscape
        | I::BeginCapture(_)
        | I::EndCapture
        | I::DupTop
        | I::DiscardTop
        | I::FastRecurse
        | I::Swap => return None,
    })
}
