//! Tells the names in a query from its values, by their places.

/// What a value means in its place.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// A value.
    Literal,
    /// The name of a field or collection, a setting, or a container of those.
    Name,
    /// A filter.
    Filter,
    /// An array of filters.
    Filters,
    /// The condition on a path.
    Condition,
    /// An aggregation expression.
    Expression,
    /// A document of expressions.
    Fields,
    /// A projection, or one of its fields.
    Projection,
    /// A sort, or one of its fields.
    Sort,
    /// An array of stages.
    Pipeline,
    /// One stage.
    Stage,
    /// A document of pipelines.
    Facets,
    /// The options of a stage that reads another collection.
    Join,
    /// A document of literals.
    Options,
}

impl Role {
    /// The role of the field `name` in a document or array of this role.
    #[inline]
    pub fn of_field(self, name: &str) -> Role {
        use Role::*;
        match (self, name) {
            (Name, _) => Name,
            (Filter | Condition, "$and" | "$or" | "$nor") => Filters,
            (Filter, "$expr") => Expression,
            (Filter, "$text") => Options,
            (Filter | Condition, "$not") => Condition,
            (Filter | Condition | Projection, "$elemMatch") | (Filters, _) | (Stage, "$match") => {
                Filter
            }
            (Filter, _) if !name.starts_with('$') => Condition,
            (Expression | Projection, "$literal" | "$const") => Literal,
            (Expression | Projection | Sort, "$meta") => Name,
            (Projection, _) if !name.starts_with('$') => Projection,
            (Expression | Projection, _) | (Join, "let" | "startWith") => Expression,
            (Sort, _) | (Stage, "$sort") => Sort,
            (Pipeline, _) => Stage,
            (Facets, _) | (Join, "pipeline") => Pipeline,
            (Stage, "$project") => Projection,
            (Stage, "$addFields" | "$set" | "$group") => Fields,
            (Stage, "$replaceRoot" | "$replaceWith") | (Fields, _) => Expression,
            (Stage, "$unwind" | "$sortByCount" | "$redact") => Expression,
            (Stage, "$lookup" | "$unionWith" | "$graphLookup") => Join,
            (Stage, "$facet") => Facets,
            (Stage, "$count" | "$unset") => Name,
            (Stage, _) => Options,
            (
                Join,
                "from" | "coll" | "as" | "localField" | "foreignField" | "connectFromField"
                | "connectToField",
            ) => Name,
            _ => Literal,
        }
    }
}
