//! `createSearchIndexes`, `updateSearchIndex`, `dropSearchIndex`, `listSearchIndexes` and the stage
//! `$listSearchIndexes`.

use bson::raw::RawBsonRef;
use bson::{RawArrayBuf, RawDocument, RawDocumentBuf, rawdoc};
use database::search_definitions::{self, Selector};
use database::values;
use document::raw::{self, DocumentWriter};
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::{batches, read_point};
use crate::request::{Fields, Request, unknown_field};
use crate::security::{Clearance, Need, Needs, actions};

pub(super) static CREATE: Command = Command {
    fields: Some(Fields {
        known: &["indexes"],
        refused: &[],
    }),
    access: Access::Write,
    ..Command::new(
        "createSearchIndexes",
        "create full-text or vector search indexes",
        Needs::Collection(actions!("createSearchIndexes")),
        create,
    )
};

pub(super) static UPDATE: Command = Command {
    fields: Some(Fields {
        known: &["name", "id", "definition"],
        refused: &[],
    }),
    access: Access::Write,
    ..Command::new(
        "updateSearchIndex",
        "replace the definition of a search index",
        Needs::Collection(actions!("updateSearchIndex")),
        update,
    )
};

pub(super) static DROP: Command = Command {
    fields: Some(Fields {
        known: &["name", "id"],
        refused: &[],
    }),
    access: Access::Write,
    ..Command::new(
        "dropSearchIndex",
        "drop a search index",
        Needs::Collection(actions!("dropSearchIndex")),
        remove,
    )
};

pub(super) static LIST: Command = Command {
    fields: Some(Fields {
        known: &["name", "id", "cursor"],
        refused: &[],
    }),
    access: Access::Read,
    ..Command::new(
        "listSearchIndexes",
        "list the search indexes of a collection",
        Needs::Collection(actions!("listSearchIndexes")),
        list,
    )
};

/// The rows of the stage `$listSearchIndexes`.
pub(super) async fn rows(
    invocation: &Invocation<'_>,
    options: RawBsonRef<'_>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    const STAGE: &str = "$listSearchIndexes";
    if invocation.request.target.as_str().is_none() {
        return Err(Failure::new(
            Code::InvalidNamespace,
            format!("{{aggregate: 1}} is not valid for '{STAGE}'; a collection is required."),
        ));
    }
    let (mut name, mut id) = (None, None);
    for option in values::given(values::document(STAGE, options)?, &["name", "id"]) {
        match option? {
            ("name", value) => name = Some(values::string("$listSearchIndexes.name", value)?),
            ("id", value) => id = Some(values::string("$listSearchIndexes.id", value)?),
            (other, _) => return Err(unknown_field(STAGE, other)),
        }
    }
    listed(invocation, selector(name, id)?).await
}

async fn listed(
    invocation: &Invocation<'_>,
    selector: Option<Selector<'_>>,
) -> Result<Vec<RawDocumentBuf>, Failure> {
    let namespace = namespace(&invocation.request)?;
    let snapshot = read_point::snapshot(invocation).await?;
    let database = &invocation.server.database;
    Ok(search_definitions::list(database, snapshot.catalog(), &namespace, selector).await?)
}

fn create<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let namespace = namespace(request)?;
        let models = request.required_documents("indexes")?.into_iter();
        let indexes: Vec<_> = models
            .map(search_definitions::parse)
            .collect::<Result<_, _>>()?;
        for index in &indexes {
            authorize_sources(invocation, &CREATE, &index.definition)?;
        }
        let names: Vec<String> = indexes.iter().map(|index| index.name.clone()).collect();
        let ids = search_definitions::create(&invocation.context, &namespace, indexes).await?;
        let created: RawArrayBuf = (ids.into_iter().zip(names))
            .map(|(id, name)| rawdoc! { "id": id, "name": name })
            .collect();
        let mut fields = DocumentWriter::new();
        fields.value("indexesCreated", RawBsonRef::Array(&created));
        Ok(fields.into())
    })
}

fn update<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let definition = request.document("definition")?;
        let definition = definition.ok_or_else(|| request.missing("definition"))?;
        let (namespace, selector) = (namespace(request)?, required_selector(request)?);
        authorize_sources(invocation, &UPDATE, definition)?;
        search_definitions::update(&invocation.context, &namespace, selector, definition).await?;
        Ok(DocumentWriter::new().into())
    })
}

/// Searches reveal the contents of synonym collections, so naming one requires `find` on it.
fn authorize_sources(
    invocation: &Invocation<'_>,
    command: &Command,
    definition: &RawDocument,
) -> Result<(), Failure> {
    let (request, subject) = (&invocation.request, invocation.subject());
    let lists = values_named(RawBsonRef::Document(definition), "synonyms");
    let mappings = lists
        .filter_map(RawBsonRef::as_array)
        .flat_map(raw::members);
    let sources = mappings.flat_map(|it| values_named(it, "source"));
    for name in sources
        .flat_map(|it| values_named(it, "collection"))
        .filter_map(RawBsonRef::as_str)
    {
        let need = Need::read(&Namespace::new(request.database, name));
        // The invocation's own clearance already holds the command's fixed privilege.
        subject.authorize_parsed(
            command.name,
            &command.needs,
            request,
            need,
            &Clearance::default(),
        )?;
    }
    Ok(())
}

/// A document can repeat a field name.
fn values_named<'a>(
    document: RawBsonRef<'a>,
    name: &'a str,
) -> impl Iterator<Item = RawBsonRef<'a>> {
    let fields = document.as_document().into_iter().flat_map(raw::elements);
    fields
        .filter(move |it| it.name == name)
        .map(|it| it.value())
}

fn remove<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let (namespace, selector) = (namespace(request)?, required_selector(request)?);
        search_definitions::remove(&invocation.context, &namespace, selector).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn list<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let selector = selector(request.string("name")?, request.string("id")?)?;
        let rows = listed(invocation, selector).await?;
        batches::of_documents(invocation, request.collection()?, rows)
    })
}

fn namespace(request: &Request<'_>) -> Result<Namespace, Failure> {
    Ok(Namespace::new(request.database, request.collection()?))
}

fn selector<'a>(
    name: Option<&'a str>,
    id: Option<&'a str>,
) -> Result<Option<Selector<'a>>, Failure> {
    if name.is_some() && id.is_some() {
        let message = "Cannot set both 'name' and 'id'";
        return Err(Failure::new(Code::InvalidOptions, message));
    }
    Ok(name.map(Selector::Name).or(id.map(Selector::Id)))
}

fn required_selector<'a>(request: &Request<'a>) -> Result<Selector<'a>, Failure> {
    selector(request.string("name")?, request.string("id")?)?
        .ok_or_else(|| Failure::new(Code::InvalidOptions, "Must set either 'name' or 'id'"))
}
