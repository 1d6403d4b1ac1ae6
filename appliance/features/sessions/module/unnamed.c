/*
 * Keep a client from using the unnamed statement of another.
 *
 * PgBouncer does not track that statement, and PostgreSQL keeps it beyond the end of a transaction. One that has only been
 * parsed, as lib/pq leaves it, pins its client. Any other expires at the release: nearly all drivers parse it for each query.
 */
#include "sessions.h"

#include "tcop/tcopprot.h"
#include "utils/memutils.h"

#define LOST_MESSAGE "the unnamed prepared statement does not outlive its transaction on a pooled connection; it needs the session port"
#define LOST_DETAIL "Other clients use this server connection between transactions. The statement was not run."
#define LOST_HINT SESSION_PORT_HINT " A named statement works here."

static const char expired_text[] = "/* an expired unnamed statement */";

static CachedPlanSource *unnamed;	/* NULL if there is none, or if it has expired */
static bool has_failed;

static void
forget(void *unused)
{
	unnamed = NULL;
}

void
unnamed_after_parse(CachedPlanSource *source)
{
	MemoryContextCallback *on_drop = MemoryContextAllocZero(source->context, sizeof(MemoryContextCallback));

	on_drop->func = forget;
	MemoryContextRegisterResetCallback(source->context, on_drop);
	unnamed = source;
	has_failed = false;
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
