//! Compiles stages into steps on a frame, and runs them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bson::spec::ElementType;
use document::Edition;

use super::shape::Shape;
use crate::aggregation::batch_stage::{BatchStage, Output};
use crate::aggregation::pipeline::Pipeline;
use crate::aggregation::stage::Stage;
use crate::assignments::{Assignment, Assignments};
use crate::batch::{
    Bindings, COLUMNS_MAX, ColumnPath, Content, Declined, Descent, Frame, Inputs, Rows, Source,
    Vector, kernels,
};
use crate::expression::Expression;
use crate::failure;
use crate::filter::Filter;
use crate::projection::{Projection, Selection};
use crate::sort::SortSpec;

/// Bounds the time to compile, and the number of maps that each `$match` and `$unwind` rewrites.
const STEPS_MAX: usize = 256;
/// Bounds the recursion over paths.
const DEPTH_MAX: usize = 32;
/// Bounds the size and the nesting of a [`Shape`].
const FIELDS_MAX: usize = 1024;
/// Shapes and the keys of cached columns hold copies of names.
const PATH_BYTES_MAX: usize = 256;

/// A filter and stages that run on vectors.
#[derive(Debug, Default)]
pub struct Program {
    columns: Vec<ColumnPath>,
    /// The filter of the scan.
    filter: Option<Step>,
    /// The steps of each stage.
    stages: Vec<Vec<Step>>,
    results: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    Match(Filter, Bindings),
    /// Adds a computed field.
    Compute(Expression, Bindings),
    Read(Source),
    Unwind {
        counts: usize,
        level: usize,
    },
    /// Declines the batch unless a column of [`Content::Type`] meets a requirement.
    Require(Source, Requirement),
}

#[derive(Debug, Clone, Copy)]
enum Requirement {
    Document,
    NoArray,
}

impl Program {
    /// The program whose rows are the documents that match `filter`, with the values that `sort`
    /// orders by. `None` if only the interpreter can evaluate them.
    pub fn selecting(filter: Option<&Filter>, sort: Option<&SortSpec>) -> Option<Program> {
        let mut compiler = Compiler::new(filter)?;
        for field in sort.iter().flat_map(|it| it.fields()) {
            let shape = compiler.at(&field.path).filter(|_| !field.by_score)?;
            let source = compiler.source(&shape, Content::Value)?;
            compiler.program.results.push(Step::Read(source));
        }
        Some(compiler.program)
    }

    /// The program for `filter`, the per-document stages of `leading`, and the blocking stage that
    /// begins `rest`. `None` if only the interpreter can run one of them.
    pub fn feeding(
        filter: Option<&Filter>,
        leading: &Pipeline,
        rest: &Pipeline,
    ) -> Option<Program> {
        let Stage::Other(consumer) = &**rest.stages.first()? else {
            return None;
        };
        let BatchStage::Consume(expressions) = consumer.batch_stage()? else {
            return None;
        };
        let mut compiler =
            Compiler::new(filter).filter(|_| rest.context.edition() == Edition::CURRENT)?;
        for stage in &leading.stages {
            compiler.stage(stage)?;
            let steps = std::mem::take(&mut compiler.steps);
            compiler.program.stages.push(steps);
        }
        for expression in expressions {
            let bindings = compiler.bind(|paths| expression.add_vector_paths(paths))?;
            let step = Step::Compute(expression.clone(), bindings);
            compiler.program.results.push(step);
        }
        Some(compiler.program)
    }

    /// The columns that [`Program::run`] takes.
    pub fn columns(&self) -> &[ColumnPath] {
        &self.columns
    }

    /// Runs on the columns of `documents` documents, within about `bytes_max` including them.
    pub fn run(
        &self,
        columns: &[Arc<Vector>],
        documents: usize,
        bytes_max: usize,
    ) -> Result<Output, Declined> {
        let frame = Frame::new(columns, documents, bytes_max)?;
        failure::checked(|| Ok(self.run_on(frame)))?
    }

    fn run_on(&self, mut frame: Frame<'_>) -> Result<Output, Declined> {
        if let Some(filter) = &self.filter {
            filter.run(&mut frame)?;
        }
        let filter_steps = frame.single_steps();
        let (matched, mut stage_rows) = (frame.rows(), Vec::with_capacity(self.stages.len()));
        for steps in &self.stages {
            steps.iter().try_for_each(|it| it.run(&mut frame))?;
            stage_rows.push(frame.rows());
        }
        let values = self.results.iter().map(|it| it.values(&frame));
        Ok(Output {
            values: values.collect::<Result<_, _>>()?,
            rows: frame.rows(),
            matched,
            stage_rows,
            filter_steps,
            single_steps: frame.single_steps(),
            documents: frame.into_documents(),
        })
    }
}

impl Step {
    fn run(&self, frame: &mut Frame<'_>) -> Result<(), Declined> {
        // The steps after this one would read levels and fields that it does not add.
        if frame.rows() == 0 {
            return Ok(());
        }
        match self {
            Step::Match(filter, bindings) => {
                let flags =
                    filter.test_rows(Inputs { frame, bindings }, Rows::All(frame.rows()))?;
                frame.keep(&kernels::positions(&flags, true))
            }
            Step::Compute(..) | Step::Read(_) => {
                frame.add_computed(self.values(frame)?);
                Ok(())
            }
            Step::Unwind { counts, level } => frame.unwind(*counts, *level),
            Step::Require(source, requirement) => {
                let is_met = |tag: &i32| match requirement {
                    Requirement::Document => *tag == ElementType::EmbeddedDocument as i32,
                    Requirement::NoArray => *tag != ElementType::Array as i32,
                };
                match &*frame.read(source, Rows::All(frame.rows()))? {
                    Vector::Int32(tags) if tags.iter().all(is_met) => Ok(()),
                    _ => Err(Declined::Unsuitable),
                }
            }
        }
    }

    fn values(&self, frame: &Frame<'_>) -> Result<Arc<Vector>, Declined> {
        let rows = Rows::All(frame.rows());
        match self {
            Step::Compute(it, bindings) => it.evaluate_rows(Inputs { frame, bindings }, rows),
            Step::Read(source) => frame.holding(|| frame.read(source, rows)),
            _ => unreachable!("the other steps have no value"),
        }
    }
}

struct Compiler {
    program: Program,
    /// The steps of the current stage.
    steps: Vec<Step>,
    step_count: usize,
    field_count: usize,
    /// The input of the current stage.
    root: Shape,
    levels: usize,
    computed: usize,
}

impl Compiler {
    fn new(filter: Option<&Filter>) -> Option<Compiler> {
        let mut compiler = Compiler {
            program: Program::default(),
            steps: Vec::new(),
            step_count: 0,
            field_count: 0,
            root: Shape::document(),
            levels: 1,
            computed: 0,
        };
        if let Some(filter) = filter {
            compiler.matching(filter)?;
            compiler.program.filter = compiler.steps.pop();
        }
        Some(compiler)
    }

    fn stage(&mut self, stage: &Stage) -> Option<()> {
        let stage = match stage {
            Stage::Match(filter) => return self.matching(filter),
            Stage::Other(stage) => stage.batch_stage()?,
            Stage::Sort(_) | Stage::Skip(_) | Stage::Limit(_) => return None,
        };
        let input = self.root.clone();
        self.root = match stage {
            BatchStage::Reshape(projection, assignments) => {
                let kept = match projection {
                    Some(projection) => self.projected(&input, projection)?,
                    None => input.clone(),
                };
                match assignments {
                    Some(assignments) => self.assigned(&input, &kept, assignments)?,
                    None => kept,
                }
            }
            BatchStage::ReplaceRoot(expression) => self.new_root(expression)?,
            BatchStage::Unwind {
                path,
                preserves_empty,
            } => {
                let array = self.at(path.as_str())?;
                let counts = self.source(&array, Content::Count { preserves_empty })?;
                let (Source::Column { column, level }, Shape::Stored { mut descents, .. }) =
                    (counts, array)
                else {
                    return None;
                };
                self.add(Step::Unwind {
                    counts: column,
                    level,
                })?;
                descents.push(Descent::Members { preserves_empty });
                let level = self.levels;
                self.levels += 1;
                input.with_path(path.as_str(), Shape::Stored { level, descents })
            }
            BatchStage::Consume(_) => return None,
        };
        Some(())
    }

    fn matching(&mut self, filter: &Filter) -> Option<()> {
        let bindings = self.bind(|paths| filter.add_vector_paths(paths))?;
        self.add(Step::Match(filter.clone(), bindings))
    }

    fn projected(&mut self, input: &Shape, projection: &Projection) -> Option<Shape> {
        let (is_inclusion, fields) = projection.selections()?;
        self.selected(input, is_inclusion, &fields)
    }

    fn selected(
        &mut self,
        input: &Shape,
        is_inclusion: bool,
        selections: &[(&str, Selection<'_>)],
    ) -> Option<Shape> {
        let mut fields = Vec::new();
        for (name, selection) in selections {
            self.count_field(name)?;
            let value = input.field(name);
            let value = match selection {
                Selection::Kept => value,
                Selection::Removed => Shape::Missing,
                Selection::Below(below) => {
                    self.require(&value, Requirement::NoArray)?;
                    self.selected(&value, is_inclusion, below)?
                }
            };
            fields.push(((*name).to_owned(), value));
        }
        let others = if is_inclusion { &Shape::Missing } else { input };
        Some(others.with(fields))
    }

    /// `kept` with the assignments applied. `input` is the same value before any projection, which
    /// would keep an array that an assignment descends into.
    fn assigned(
        &mut self,
        input: &Shape,
        kept: &Shape,
        assignments: &Assignments<Expression>,
    ) -> Option<Shape> {
        let mut fields = Vec::new();
        for (name, assignment) in assignments.iter() {
            self.count_field(name)?;
            let value = match assignment {
                Assignment::Value(expression) => self.value(expression)?,
                Assignment::Below(below) => {
                    let existing = input.field(name);
                    self.require(&existing, Requirement::NoArray)?;
                    self.assigned(&existing, &kept.field(name), below)?
                }
            };
            fields.push((name.to_owned(), value));
        }
        Some(kept.with(fields))
    }

    fn new_root(&mut self, expression: &Expression) -> Option<Shape> {
        let Some(fields) = expression.as_object() else {
            let root = self.value(expression)?;
            self.require(&root, Requirement::Document)?;
            return Some(root);
        };
        fields
            .iter()
            .try_for_each(|(name, _)| self.count_field(name))?;
        let names: BTreeSet<&String> = fields.iter().map(|(name, _)| name).collect();
        let value = |(name, it): &(String, Expression)| Some((name.clone(), self.value(it)?));
        let values: Vec<_> = fields.iter().map(value).collect::<Option<_>>()?;
        (names.len() == fields.len()).then(|| Shape::Missing.with(values))
    }

    /// The value of an expression. It is computed even if no later stage reads it, because the
    /// interpreter would report its error.
    fn value(&mut self, expression: &Expression) -> Option<Shape> {
        if let Some(names) = expression.as_path() {
            return self.at(&names.join("."));
        }
        if expression.is_missing() {
            return Some(Shape::Missing);
        }
        let bindings = self.bind(|paths| expression.add_vector_paths(paths))?;
        self.add(Step::Compute(expression.clone(), bindings))?;
        let (number, below) = (self.computed, Vec::new());
        self.computed += 1;
        Some(Shape::Computed { number, below })
    }

    fn require(&mut self, value: &Shape, requirement: Requirement) -> Option<()> {
        match (value, requirement) {
            // A changed value was required to be no array when it was changed.
            (Shape::Missing | Shape::Changed(_), Requirement::NoArray) => Some(()),
            (Shape::Stored { .. }, _) => {
                let tags = self.source(value, Content::Type)?;
                self.add(Step::Require(tags, requirement))
            }
            _ => None,
        }
    }

    fn at(&self, path: &str) -> Option<Shape> {
        let is_shallow = path.len() <= PATH_BYTES_MAX && path.split('.').nth(DEPTH_MAX).is_none();
        is_shallow.then(|| self.root.at(path))
    }

    /// The sources of the paths that `add_paths` lists.
    fn bind(&mut self, add_paths: impl FnOnce(&mut BTreeSet<String>) -> bool) -> Option<Bindings> {
        let mut paths = BTreeSet::new();
        add_paths(&mut paths).then_some(())?;
        let bind = |path: String| {
            let source = self.source(&self.at(&path)?, Content::Value)?;
            Some((path, source))
        };
        paths.into_iter().map(bind).collect()
    }

    fn source(&mut self, value: &Shape, content: Content) -> Option<Source> {
        let (level, descents) = match value.clone() {
            Shape::Missing => return Some(Source::Missing),
            Shape::Computed { number, below } => return Some(Source::Computed { number, below }),
            Shape::Stored { level, descents } if is_short(&descents) => (level, descents),
            Shape::Stored { .. } | Shape::Changed(_) => return None,
        };
        let (path, columns) = (ColumnPath { descents, content }, &mut self.program.columns);
        let column = columns
            .iter()
            .position(|it| *it == path)
            .unwrap_or_else(|| {
                columns.push(path);
                columns.len() - 1
            });
        (column < COLUMNS_MAX).then_some(Source::Column { column, level })
    }

    fn count_field(&mut self, name: &str) -> Option<()> {
        self.field_count += 1;
        (self.field_count <= FIELDS_MAX && name.len() <= PATH_BYTES_MAX).then_some(())
    }

    fn add(&mut self, step: Step) -> Option<()> {
        self.steps.push(step);
        self.step_count += 1;
        (self.step_count <= STEPS_MAX).then_some(())
    }
}

fn is_short(descents: &[Descent]) -> bool {
    let bytes = descents.iter().map(|descent| match descent {
        Descent::Field(name) => name.len(),
        Descent::Members { .. } => 0,
    });
    descents.len() <= DEPTH_MAX && bytes.sum::<usize>() <= PATH_BYTES_MAX
}
