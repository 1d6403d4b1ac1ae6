/*
 * Keep shared prepared statements right for each client.
 *
 * PgBouncer prepares a query's text once on a server connection. It answers every later client's Parse by itself.
 */
#include "sessions.h"

#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "commands/prepare.h"
#include "parser/parse_expr.h"
#include "pgtime.h"
#include "tcop/pquery.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/xml.h"

#define ANY_STATEMENT InvalidOid

static bool changes_watched_object;

static bool *
watched(Oid relation)
{
	return &shared->watched[(relation + MyDatabaseId * 257) % WATCHED_SLOTS];
}

static void
watch(Oid relation)
{
	if (!*watched(relation))	/* an unconditional write would move the cache line between all cores */
		*watched(relation) = true;
}

void
statements_before_execution(void)
{
	const char *name = ActivePortal ? ActivePortal->prepStmtName : NULL;
	PreparedStatement *statement = name ? FetchPreparedStatement(name, false) : NULL;
	ListCell   *cell;

	if (statement == NULL || statement->from_sql)
		return;
#ifndef USE_ASSERT_CHECKING
	/* The next client may have prepared the text after a migration, or with another search_path. */
	statement->plansource->fixed_result = false;
#endif
	watch(ANY_STATEMENT);
	foreach(cell, statement->plansource->relationOids)
		watch(lfirst_oid(cell));
}

/* The analysis of a statement converts its literals, for example in the time zone of the client that prepared it. */
void
statements_check_settings(void)
{
	static intptr_t last[6];
	intptr_t	now[6] = {
		(intptr_t) session_timezone, DateOrder, IntervalStyle, xmloption, Array_nulls, Transform_null_equals
	};

	if (memcmp(now, last, sizeof(now)) != 0)
	{
		memcpy(last, now, sizeof(now));
		ResetPlanCache();
	}
}

/* Some drivers close a statement with SQL. PgBouncer has prepared it under another name, and closes it by itself. */
bool
statements_is_foreign_deallocate(Node *statement)
{
	const char *name = IsA(statement, DeallocateStmt) ? ((DeallocateStmt *) statement)->name : NULL;

	return name && FetchPreparedStatement(name, false) == NULL;
}

/* The types of a statement's parameters are fixed. After a change of its tables, the poolers must therefore reconnect. */
void
statements_note_object(ObjectAccessType access, Oid class, Oid object, int column)
{
	bool		is_change = access == OAT_DROP || access == OAT_POST_ALTER || (access == OAT_POST_CREATE && column != 0);

	if (class == RelationRelationId && is_change && *watched(object) && get_rel_persistence(object) != RELPERSISTENCE_TEMP)
		changes_watched_object = true;
	else if (class == ProcedureRelationId && access == OAT_DROP && *watched(ANY_STATEMENT))
		changes_watched_object = true;
}

void
statements_after_transaction(bool committed)
{
	if (changes_watched_object && committed)
	{
		memset(shared->watched, false, sizeof(shared->watched));
		__atomic_add_fetch(&shared->schema_changes, 1, __ATOMIC_SEQ_CST);
	}
	changes_watched_object = false;
}
