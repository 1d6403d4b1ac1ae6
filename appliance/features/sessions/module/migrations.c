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
static bool has_defined_name;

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

static bool
is_lasting(RangeVar *table)
{
	return table->relpersistence != RELPERSISTENCE_TEMP && (table->schemaname == NULL || strncmp(table->schemaname, "pg_temp", 7) != 0);
}

static bool
finds_temporary_table(RangeVar *table)
{
	Oid			schema;
	Oid			toast_schema;

	GetTempNamespaceState(&schema, &toast_schema);
	return table->schemaname == NULL && OidIsValid(schema) && OidIsValid(get_relname_relid(table->relname, schema));
}

/* Return whether this can give a name another meaning for other sessions. A new table or function can hide an older one. */
static bool
defines_name(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_CreateStmt:
			return ((CreateStmt *) statement)->partbound == NULL && is_lasting(((CreateStmt *) statement)->relation);
		case T_CreateTableAsStmt:
			return is_lasting(((CreateTableAsStmt *) statement)->into->rel);
		case T_ViewStmt:
			return is_lasting(((ViewStmt *) statement)->view);
		case T_AlterTableStmt:
			return is_lasting(((AlterTableStmt *) statement)->relation) && !finds_temporary_table(((AlterTableStmt *) statement)->relation);
		case T_AlterObjectSchemaStmt:
		case T_CompositeTypeStmt:
		case T_CreateDomainStmt:
		case T_CreateEnumStmt:
		case T_CreateForeignTableStmt:
		case T_CreateFunctionStmt:
		case T_CreateRangeStmt:
		case T_DefineStmt:
		case T_RenameStmt:
			return true;
		default:
			return false;
	}
}

/* A migration can replace a table by renaming another. */
void
migrations_note_statement(Node *statement)
{
	ObjectType	kind;

	has_defined_name |= defines_name(statement);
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
		descriptions_renew_stamp();
	if ((is_migration || has_defined_name) && committed)
		history_note_migration();
	has_defined_name = false;
	has_altered_table = false;
	is_migration = false;
}
