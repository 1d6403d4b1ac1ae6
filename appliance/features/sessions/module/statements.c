/*
 * Keep shared prepared statements right for each client.
 *
 * PgBouncer prepares a query's text once on a server connection. It answers every later client's Parse by itself.
 */
#include "sessions.h"

#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "commands/prepare.h"
#include "common/hashfn.h"
#include "nodes/nodeFuncs.h"
#include "parser/analyze.h"
#include "parser/parse_expr.h"
#include "pgtime.h"
#include "tcop/pquery.h"
#include "utils/array.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/xml.h"

#define ANY_STATEMENT InvalidOid

#if PG_VERSION_NUM < 150000
#define parse_analyze_fixedparams parse_analyze
#endif

/* What a statement was like for the client that first ran it. */
typedef struct FirstUse
{
	CachedPlanSource *source;	/* the key */
	uint32		search_path;
	uint32		parameters;
	Oid			checked_role;
	bool		names_current_time;
	MemoryContextCallback on_close;
} FirstUse;

typedef struct ParameterUses
{
	uint32		consumer;
	uint32		sum;
} ParameterUses;

static HTAB *first_uses;
static bool outdates_statements;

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

/* Each schema can have its own copy of a function, so only the built-in ones are told apart. */
static uint32
identify(Node *node)
{
	Oid			code = IsA(node, OpExpr) ? ((OpExpr *) node)->opno :
		IsA(node, ScalarArrayOpExpr) ? ((ScalarArrayOpExpr *) node)->opno :
		IsA(node, FuncExpr) ? ((FuncExpr *) node)->funcid : InvalidOid;

	return hash_combine(nodeTag(node), code < FirstNormalObjectId ? code : InvalidOid);
}

static bool
add_parameter_uses(Node *node, ParameterUses *uses)
{
	uint32		outer = uses->consumer;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, add_parameter_uses, uses, 0);
	if (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN)
		uses->sum += murmurhash32(hash_combine(outer, ((Param *) node)->paramid));
	if (!IsA(node, List))
		uses->consumer = identify(node);
	expression_tree_walker(node, add_parameter_uses, uses);
	uses->consumer = outer;
	return false;
}

/* Summarize the operators and casts that take the parameters. They change with the types of the columns. */
static uint32
parameter_uses(CachedPlanSource *source)
{
	ParameterUses uses = {0, 0};

	if (source->num_params > 0)
		add_parameter_uses((Node *) source->query_list, &uses);
	return uses.sum;
}

static uint32
search_path_hash(void)
{
	uint32		path = hash_bytes((unsigned char *) namespace_search_path, strlen(namespace_search_path));

	return hash_combine(path, GetUserId()); /* the path can contain $user */
}

static void
forget(void *source)
{
	hash_search(first_uses, &source, HASH_REMOVE, NULL);
}

static FirstUse *
first_use_of(CachedPlanSource *source)
{
	const char *text = source->query_string;
	HASHCTL		sizes = {.keysize = sizeof(source), .entrysize = sizeof(FirstUse)};
	FirstUse   *use;
	FirstUse	new;

	if (first_uses == NULL)
		first_uses = hash_create("pooled prepared statements", 256, &sizes, HASH_ELEM | HASH_BLOBS);
	if ((use = hash_search(first_uses, &source, HASH_FIND, NULL)) != NULL)
		return use;
	new = (FirstUse) {source, search_path_hash(), parameter_uses(source), InvalidOid, false, {forget, source}};
	new.names_current_time = strcasestr(text, "'now'") || strcasestr(text, "'today") ||
		strcasestr(text, "'tomorrow") || strcasestr(text, "'yesterday");
	use = hash_search(first_uses, &source, HASH_ENTER, NULL);
	*use = new;
	MemoryContextRegisterResetCallback(source->context, &use->on_close);
#ifndef USE_ASSERT_CHECKING
	/*
	 * The next client may have prepared the text after a migration, or with another search_path. PostgreSQL crashes in Describe
	 * if such a statement stops returning rows, as a CALL can, or a RETURNING under a rule. A plain SELECT cannot.
	 */
	if (IsA(source->raw_parse_tree->stmt, SelectStmt) && source->resultDesc != NULL)
		source->fixed_result = false;
#endif
	return use;
}

/* Make up for the analysis that this client's Parse would have had on a direct connection. */
void
statements_before_execution(const char *text)
{
	const char *name = ActivePortal && ActivePortal->sourceText == text ? ActivePortal->prepStmtName : NULL;
	PreparedStatement *statement = name ? FetchPreparedStatement(name, false) : NULL;
	CachedPlanSource *source;
	FirstUse   *first;
	ListCell   *cell;

	if (statement == NULL || statement->from_sql)
		return;
	source = statement->plansource;
	first = first_use_of(source);
	watch(ANY_STATEMENT);
	foreach(cell, source->relationOids)
		watch(lfirst_oid(cell));
	if (source->num_params > 0 && first->search_path != search_path_hash() && first->parameters != parameter_uses(source))
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				errmsg("another client of this pooled connection has prepared this statement for columns of other types"),
				errhint("Turn off the driver's prepared statements while the schemas differ. " SESSION_PORT_HINT));

	/* Only the analysis checks the right to use a schema. */
	if (first->checked_role != GetUserId())
		parse_analyze_fixedparams(copyObjectImpl(source->raw_parse_tree), text, source->param_types, source->num_params, NULL);
	first->checked_role = GetUserId();
	if (first->names_current_time)
		source->is_valid = false;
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

/*
 * The types of a statement's parameters are fixed, so the poolers must reconnect when its tables change. A change of columns
 * always counts, because statements on a standby are not known here. Some applications drop tables all the time.
 */
void
statements_note_object(ObjectAccessType access, Oid class, Oid object, int column)
{
	bool		changes_column = column != 0 && (access == OAT_POST_CREATE || access == OAT_POST_ALTER || access == OAT_DROP);

	if (class == RelationRelationId && (changes_column || (access == OAT_DROP && *watched(object))))
		outdates_statements |= get_rel_persistence(object) != RELPERSISTENCE_TEMP;
	else if (class == ProcedureRelationId && access == OAT_DROP && *watched(ANY_STATEMENT))
		outdates_statements |= !isTempNamespace(get_func_namespace(object));
}

/* A migration can replace a table by renaming another. */
void
statements_note_rename(Node *statement)
{
	ObjectType	kind;

	if (IsA(statement, RenameStmt))
		kind = ((RenameStmt *) statement)->renameType;
	else if (IsA(statement, AlterObjectSchemaStmt))
		kind = ((AlterObjectSchemaStmt *) statement)->objectType;
	else
		return;
	outdates_statements |= kind == OBJECT_TABLE || kind == OBJECT_VIEW || kind == OBJECT_MATVIEW || kind == OBJECT_SCHEMA;
}

void
statements_after_transaction(bool committed)
{
	/* A reconnect would take away what a client was allowed to keep, such as the advisory lock of this migration. */
	if (outdates_statements && committed && !refusals_allowed_lasting_state())
	{
		memset(shared->watched, false, sizeof(shared->watched));
		__atomic_add_fetch(&shared->schema_changes, 1, __ATOMIC_SEQ_CST);
	}
	outdates_statements = false;
}
