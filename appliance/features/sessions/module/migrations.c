/*
 * Count the commits that can change the types of a prepared statement's parameters.
 *
 * The poolers then replace that database's server connections. That only spares clients an error of statements.c.
 */
#include "sessions.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "utils/lsyscache.h"

static bool is_migration;
static bool has_altered_table;

bool
migrations_can_result_from(Node *statement)
{
	return IsA(statement, AlterTableStmt) || IsA(statement, DropStmt) || IsA(statement, DropOwnedStmt) ||
		IsA(statement, RenameStmt);
}

static bool
is_named_by_queries(Oid relation)
{
	char		kind = get_rel_relkind(relation);
	bool		has_rows = kind == RELKIND_RELATION || kind == RELKIND_PARTITIONED_TABLE || kind == RELKIND_VIEW ||
		kind == RELKIND_MATVIEW || kind == RELKIND_FOREIGN_TABLE;

	return has_rows && get_rel_persistence(relation) != RELPERSISTENCE_TEMP && !get_rel_relispartition(relation);
}

void
migrations_note_object(ObjectAccessType access, Oid class, Oid object, int column, void *argument)
{
	bool		is_dropped = access == OAT_DROP && !(((ObjectAccessDrop *) argument)->dropflags & PERFORM_DELETION_INTERNAL);
	bool		changes_column = access == OAT_POST_ALTER && column != 0;

	if (class == RelationRelationId && (is_dropped || changes_column))
		is_migration |= is_named_by_queries(object);
	else if (class == ProcedureRelationId && is_dropped)
		is_migration |= !isTempNamespace(get_func_namespace(object));
}

/* A migration can replace a table by renaming another. */
void
migrations_note_statement(Node *statement)
{
	ObjectType	kind;

	has_altered_table |= IsA(statement, AlterTableStmt) || IsA(statement, ViewStmt);
	if (IsA(statement, RenameStmt))
		kind = ((RenameStmt *) statement)->renameType;
	else if (IsA(statement, AlterObjectSchemaStmt))
		kind = ((AlterObjectSchemaStmt *) statement)->objectType;
	else
		return;
	is_migration |= kind == OBJECT_TABLE || kind == OBJECT_VIEW || kind == OBJECT_MATVIEW || kind == OBJECT_SCHEMA;
}

void
migrations_after_transaction(bool committed)
{
	if (is_migration && committed)
	{
		__atomic_add_fetch(&status_tally(InvalidOid)->migrations, 1, __ATOMIC_SEQ_CST);
		__atomic_add_fetch(&shared->schema_changes, 1, __ATOMIC_SEQ_CST);
	}
	if ((is_migration || has_altered_table) && committed)	/* an added column changes results too */
	{
		descriptions_renew_stamp();
		history_note_migration();
	}
	has_altered_table = false;
	is_migration = false;
}
