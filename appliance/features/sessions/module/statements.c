/*
 * Keep a client from using the statements of another. PostgreSQL has no hook for Parse, so this follows its answer.
 *
 * A named statement pins its client until it is closed. So does an unnamed one that has only been parsed, as lib/pq leaves
 * it. Any other unnamed one expires at the release: nearly all drivers parse it for each query.
 */
#include "sessions.h"

#include "mb/pg_wchar.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"

#define SHARED_PREFIX "PGBOUNCER_"
#define LOST_MESSAGE "the unnamed prepared statement does not outlive its transaction on a pooled connection; it needs the session port"
#define LOST_DETAIL "Other clients use this server connection between transactions. The statement was not run."
#define LOST_HINT SESSION_PORT_HINT " A named statement works here."

bool		pooler_shares_statements;

static dlist_head *saved_sources;
static const char expired_text[] = "/* an expired unnamed statement */";
static CachedPlanSource *unnamed;	/* NULL if there is none, or if it has expired */
static bool has_failed;

/* PostgreSQL's list of saved statements is private. It is circular, so its head follows the one that was saved last. */
void
statements_start(void)
{
	CachedPlanSource *empty = CreateCachedPlan(NULL, "", CMDTAG_UNKNOWN);

	CompleteCachedPlan(empty, NIL, NULL, NULL, 0, NULL, NULL, 0, true);
	SaveCachedPlan(empty);
	saved_sources = dlist_container(dlist_head, head, empty->node.next);
	DropCachedPlan(empty);
}

/* Invalidate all plans. The client's own statements keep their analysis, as they would on a direct connection. */
void
statements_drop_plans(void)
{
	List	   *own = NIL;
	dlist_iter	each;
	ListCell   *cell;

	dlist_foreach(each, saved_sources)
	{
		CachedPlanSource *source = dlist_container(CachedPlanSource, node, each.cur);

		if (source->is_valid && source->fixed_result && !pooler_shares_statements)	/* those of functions are not fixed */
			own = lappend(own, source);
	}
	ResetPlanCache();
	foreach(cell, own)
		((CachedPlanSource *) lfirst(cell))->is_valid = true;
	list_free(own);
}

/* PgBouncer's setting can change at any reload, so the name decides. It precedes the text in the Parse message. */
static bool
has_shared_name(void)
{
	const char *number = debug_query_string - 1;
	int			client = pg_get_client_encoding();
	int			server = GetDatabaseEncoding();

	if (client != server && client != PG_SQL_ASCII && server != PG_SQL_ASCII)
		return false;			/* the text may be a converted copy */
	while (isdigit((unsigned char) number[-1]))
		number--;
	return strncmp(number - strlen(SHARED_PREFIX), SHARED_PREFIX, strlen(SHARED_PREFIX)) == 0;
}

static void
forget(void *unused)
{
	unnamed = NULL;
}

static void
unnamed_after_parse(CachedPlanSource *source)
{
	MemoryContextCallback *on_drop = MemoryContextAllocZero(source->context, sizeof(MemoryContextCallback));

	on_drop->func = forget;
	MemoryContextRegisterResetCallback(source->context, on_drop);
	unnamed = source;
	has_failed = false;
}

void
statements_after_parse(void)
{
	CachedPlanSource *source = dlist_tail_element(CachedPlanSource, node, saved_sources);

	if (source->query_context != NULL && strcmp(source->query_context->name, "unnamed prepared statement") == 0)
	{
		unnamed_after_parse(source);
		return;
	}
	if (pooler_shares_statements && has_shared_name())
		return;
	pins_hold_during(source);

	/* After a mere error, a driver that also prepares its ROLLBACK could never end the transaction. */
	HOLD_CANCEL_INTERRUPTS();
	if (!pooler_shares_statements)
		limits_admit(REASON_PREPARE, FATAL);
	RESUME_CANCEL_INTERRUPTS();
}

/* A Bind that fails leaves no trace in the statement. */
void
unnamed_after_error(void)
{
	has_failed = true;
}

bool
unnamed_awaits_bind(void)
{
	return unnamed != NULL && !has_failed && unnamed->num_custom_plans == 0 && unnamed->num_generic_plans == 0;
}

static void
refuse_analysis(struct ParseState *state, void *unused)
{
	status_count_refusal(REASON_UNNAMED_STATEMENT);
	ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg(LOST_MESSAGE), errdetail(LOST_DETAIL), errhint(LOST_HINT));
}

/*
 * Only PostgreSQL can drop the statement, and it has no hook for Bind or Describe. Both analyze an invalid SELECT again,
 * so turn the statement into one whose analysis fails. Its old parts are freed with its memory context.
 */
void
unnamed_release(void)
{
	static SelectStmt select = {.type = T_SelectStmt};
	static RawStmt raw = {.type = T_RawStmt, .stmt = (Node *) &select};
	static TupleDesc no_columns;

	if (unnamed == NULL)
		return;
	if (no_columns == NULL)
	{
		MemoryContext outer = MemoryContextSwitchTo(TopMemoryContext);

		no_columns = CreateTemplateTupleDesc(0);
		MemoryContextSwitchTo(outer);
	}
	unnamed->raw_parse_tree = &raw;
	unnamed->query_string = expired_text;
	unnamed->num_params = 0;
	unnamed->resultDesc = no_columns;
	unnamed->parserSetup = refuse_analysis;
	unnamed->is_valid = false;
	unnamed = NULL;
}

/* Replace the errors that PostgreSQL raises by itself: that the statement does not exist, or has no parameters. */
void
unnamed_explain(ErrorData *error)
{
	bool		is_missing = error->sqlerrcode == ERRCODE_UNDEFINED_PSTATEMENT &&
		(is_raised_by(error, "exec_bind_message") || is_raised_by(error, "exec_describe_statement_message"));
	bool		has_expired = error->sqlerrcode == ERRCODE_PROTOCOL_VIOLATION && debug_query_string == expired_text;

	if (!is_missing && !has_expired)
		return;
	status_count_refusal(REASON_UNNAMED_STATEMENT);
	error->sqlerrcode = ERRCODE_FEATURE_NOT_SUPPORTED;
	error->message = pstrdup(LOST_MESSAGE);
	error->detail = pstrdup(LOST_DETAIL);
	error->hint = pstrdup(LOST_HINT);
}
