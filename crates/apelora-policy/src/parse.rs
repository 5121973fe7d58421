//! Parses the text of a rule into operators and checks, without interpreting the checks.

/// Maximum nesting of `not` and parentheses. Redundant parentheses do not count.
pub(crate) const MAX_DEPTH: usize = 400;

/// The structure of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Expr<'a> {
    Check(&'a str),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
}

/// A syntax error in a rule. Such a rule is always false.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RuleSyntaxError {
    #[error("it consists of blanks")]
    Blank,
    #[error("two checks follow each other without 'and' or 'or'")]
    MissingOperator,
    #[error("an operator or a parenthesis lacks its check")]
    MissingCheck,
    #[error("its parentheses are not balanced")]
    Unbalanced,
    #[error("a quoted string appears where a check is expected")]
    Quoted,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RuleToken<'a> {
    Open,
    Close,
    And,
    Or,
    Not,
    Quoted,
    Check(&'a str),
}

/// Whether a character separates words.
///
/// Separators are Unicode white space and the information separators U+001C to U+001F.
fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{1c}'..='\u{1f}')
}

/// Splits a rule's text into tokens.
///
/// Parentheses are tokens only at the start or end of a word, so `not(a:b)` is a single invalid check.
fn tokens(text: &str) -> impl Iterator<Item = RuleToken<'_>> {
    text.split(is_separator).filter(|word| !word.is_empty()).flat_map(|word| {
        let opened = word.trim_start_matches('(');
        let opening = word.len() - opened.len();
        let core = opened.trim_end_matches(')');
        let closing = opened.len() - core.len();
        let token = match core {
            "" => None,
            _ if core.eq_ignore_ascii_case("and") => Some(RuleToken::And),
            _ if core.eq_ignore_ascii_case("or") => Some(RuleToken::Or),
            _ if core.eq_ignore_ascii_case("not") => Some(RuleToken::Not),
            // A word is a quoted string only if it ends with the quote, so `('x')` parses as a check.
            _ if closing == 0 && is_quoted(core) => Some(RuleToken::Quoted),
            _ => Some(RuleToken::Check(core)),
        };
        std::iter::repeat_n(RuleToken::Open, opening)
            .chain(token)
            .chain(std::iter::repeat_n(RuleToken::Close, closing))
    })
}

fn is_quoted(word: &str) -> bool {
    word.len() >= 2
        && ((word.starts_with('\'') && word.ends_with('\''))
            || (word.starts_with('"') && word.ends_with('"')))
}

/// Parses a non-empty rule.
pub(crate) fn parse(text: &str) -> Result<Expr<'_>, ParseError> {
    if text.chars().all(is_separator) {
        return Err(RuleSyntaxError::Blank.into());
    }
    let mut parser = Parser { operands: Vec::new(), operators: Vec::new(), expects_operand: true };
    tokens(text).try_for_each(|token| parser.push_token(token))?;
    parser.finish()
}

/// Why a rule cannot be parsed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ParseError {
    Broken(RuleSyntaxError),
    /// The rule nests deeper than [`MAX_DEPTH`].
    TooDeep,
}

impl From<RuleSyntaxError> for ParseError {
    fn from(error: RuleSyntaxError) -> Self {
        Self::Broken(error)
    }
}

/// An operator on the parser's stack. The variants are in order of increasing precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Operator {
    Open,
    Or,
    And,
    Not,
}

struct Operand<'a> {
    expr: Expr<'a>,
    depth: usize,
    /// Whether the expression is a single check, a `not`, or a group in parentheses.
    closed: bool,
}

/// A parser with two stacks instead of recursion.
///
/// Recursion could overflow the call stack, because a rule of 64 KiB may have thousands of parentheses.
struct Parser<'a> {
    operands: Vec<Operand<'a>>,
    operators: Vec<Operator>,
    expects_operand: bool,
}

impl<'a> Parser<'a> {
    fn push_token(&mut self, token: RuleToken<'a>) -> Result<(), ParseError> {
        match token {
            RuleToken::Quoted => return Err(RuleSyntaxError::Quoted.into()),
            RuleToken::Open | RuleToken::Not | RuleToken::Check(_) if !self.expects_operand => {
                return Err(RuleSyntaxError::MissingOperator.into());
            }
            RuleToken::And | RuleToken::Or | RuleToken::Close if self.expects_operand => {
                return Err(RuleSyntaxError::MissingCheck.into());
            }
            RuleToken::Open => self.operators.push(Operator::Open),
            RuleToken::Not => self.operators.push(Operator::Not),
            RuleToken::Check(text) => {
                self.operands.push(Operand { expr: Expr::Check(text), depth: 1, closed: true });
                self.expects_operand = false;
            }
            RuleToken::And => self.push_operator(Operator::And)?,
            RuleToken::Or => self.push_operator(Operator::Or)?,
            RuleToken::Close => {
                self.reduce_down_to(Operator::Or)?;
                if self.operators.pop() != Some(Operator::Open) {
                    return Err(RuleSyntaxError::Unbalanced.into());
                }
                if let Some(operand) = self.operands.last_mut() {
                    operand.closed = true;
                }
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Expr<'a>, ParseError> {
        if self.expects_operand {
            return Err(RuleSyntaxError::MissingCheck.into());
        }
        self.reduce_down_to(Operator::Or)?;
        if !self.operators.is_empty() {
            return Err(RuleSyntaxError::Unbalanced.into());
        }
        self.operands.pop().map(|operand| operand.expr).ok_or_else(|| RuleSyntaxError::MissingCheck.into())
    }

    fn push_operator(&mut self, operator: Operator) -> Result<(), ParseError> {
        self.reduce_down_to(operator)?;
        self.operators.push(operator);
        self.expects_operand = true;
        Ok(())
    }

    /// Pops and applies operators from the stack while they bind at least as tightly as `weakest`.
    fn reduce_down_to(&mut self, weakest: Operator) -> Result<(), ParseError> {
        while let Some(operator) = self.operators.pop_if(|top| *top >= weakest) {
            let Some(right) = self.operands.pop() else { return Err(RuleSyntaxError::MissingCheck.into()) };
            let operand = if operator == Operator::Not {
                let depth = right.depth + 1;
                Operand { expr: Expr::Not(Box::new(right.expr)), depth, closed: true }
            } else {
                let Some(left) = self.operands.pop() else {
                    return Err(RuleSyntaxError::MissingCheck.into());
                };
                // In `x or (a and b) and c`, the last three checks form one list despite the parentheses.
                // This affects only the normal form, not the meaning.
                let flatten = !left.closed
                    || (operator == Operator::And && self.operators.last() == Some(&Operator::Or));
                join(operator, left, right, flatten)
            };
            if operand.depth > MAX_DEPTH {
                return Err(ParseError::TooDeep);
            }
            self.operands.push(operand);
        }
        Ok(())
    }
}

/// Joins two operands. `a and b and c` becomes one list of three.
fn join<'a>(operator: Operator, left: Operand<'a>, right: Operand<'a>, flatten: bool) -> Operand<'a> {
    let (depth, items) = match (operator, left.expr) {
        (Operator::And, Expr::And(mut items)) | (Operator::Or, Expr::Or(mut items)) if flatten => {
            items.push(right.expr);
            (left.depth.max(right.depth + 1), items)
        }
        (_, left_expr) => (left.depth.max(right.depth) + 1, vec![left_expr, right.expr]),
    };
    let expr = if operator == Operator::And { Expr::And(items) } else { Expr::Or(items) };
    Operand { expr, depth, closed: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(expr: &Expr<'_>) -> String {
        let all = |items: &[Expr<'_>], word: &str| {
            format!("({})", items.iter().map(render).collect::<Vec<_>>().join(word))
        };
        match expr {
            Expr::Check(text) => (*text).to_owned(),
            Expr::Not(inner) => format!("not {}", render(inner)),
            Expr::And(items) => all(items, " and "),
            Expr::Or(items) => all(items, " or "),
        }
    }

    #[test]
    fn operators_bind_as_documented() {
        for (text, expected) in [
            ("a", "a"),
            ("((a))", "a"),
            ("a and b and c", "(a and b and c)"),
            ("(a and b) and c", "((a and b) and c)"),
            ("a or (b and c) and d", "(a or (b and c and d))"),
            ("a or b and c or d", "(a or (b and c) or d)"),
            ("not a and not not b", "(not a and not not b)"),
            ("NOT (a Or b) AND c", "(not (a or b) and c)"),
            ("a\u{1c}or\u{3000}b", "(a or b)"),
        ] {
            match parse(text) {
                Ok(rule) => assert_eq!(render(&rule), expected, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }

    #[test]
    fn anything_else_is_broken_as_a_whole() {
        for (text, error) in [
            (" \u{1f}", RuleSyntaxError::Blank),
            ("a b", RuleSyntaxError::MissingOperator),
            ("a (b)", RuleSyntaxError::MissingOperator),
            ("a not b", RuleSyntaxError::MissingOperator),
            ("a and", RuleSyntaxError::MissingCheck),
            ("or a", RuleSyntaxError::MissingCheck),
            ("()", RuleSyntaxError::MissingCheck),
            ("a or and b", RuleSyntaxError::MissingCheck),
            ("not", RuleSyntaxError::MissingCheck),
            ("(a", RuleSyntaxError::Unbalanced),
            ("a)", RuleSyntaxError::Unbalanced),
            ("(a))", RuleSyntaxError::Unbalanced),
            ("a or 'b'", RuleSyntaxError::Quoted),
        ] {
            assert_eq!(parse(text), Err(ParseError::Broken(error)), "{text}");
        }
    }

    #[test]
    fn only_what_needs_a_stack_counts_as_depth() {
        let parens = format!("{}a{}", "(".repeat(20_000), ")".repeat(20_000));
        assert_eq!(parse(&parens), Ok(Expr::Check("a")));
        assert!(parse(&vec!["a"; 10_000].join(" or ")).is_ok());
        assert!(parse(&format!("{}a", "not ".repeat(MAX_DEPTH - 1))).is_ok());
        assert_eq!(parse(&format!("{}a", "not ".repeat(MAX_DEPTH))), Err(ParseError::TooDeep));
        assert_eq!(parse(&format!("{}a", "not ".repeat(20_000))), Err(ParseError::TooDeep));
        let nested = format!("{}a{}", "(a and (b or ".repeat(5_000), "))".repeat(5_000));
        assert_eq!(parse(&nested), Err(ParseError::TooDeep));
    }
}
