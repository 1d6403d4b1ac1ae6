/*
 * Keep shared prepared statements right for each client.
 *
 * PgBouncer prepares a query's text once on a server connection. It answers every later client's Parse by itself. Whenever
 * PostgreSQL analyzes such a statement again, it therefore gets the types that a new Parse would give it.
 */
#include "sessions.h"

#include "access/transam.h"
#include "catalog/pg_type.h"
#include "commands/prepare.h"
#include "common/hashfn.h"
#include "common/string.h"
#include "executor/executor.h"
#include "mb/pg_wchar.h"
#include "parser/analyze.h"
#include "parser/parse_param.h"
#include "port/pg_bswap.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define SHARED_PREFIX "PGBOUNCER_"
#define SHORT_MESSAGE_BYTES 1024	/* the first size of a StringInfo */

/* Drivers prepare a statement again if an error has the code 0A000 and names this function. */
#define STALE_FUNCTION "RevalidateCachedQuery"
#define STALE_RESULT "cached plan must not change result type"
#define STALE_PARAMETERS "cached plan must not change parameter types"
#define STALE_DETAIL "The statement was prepared for other tables or columns, and was not run."
#define STALE_HINT "Prepare it again, or repeat the transaction. If this persists: " SESSION_PORT_HINT
#define RECONNECT_HINT "Connect again, and repeat the transaction. If this persists: " SESSION_PORT_HINT

typedef struct Statement
{
	CachedPlanSource *source;
	Oid		   *declared_types; /* InvalidOid where PostgreSQL infers the type */
	bool		infers_types;
	uint64		key;			/* the same on all servers; its complement stands for the parameters */
	Definition	definition;
	Shape		parameters;
	const char *syntax;			/* the settings that decide how its text is read */
	bool		names_current_time;
	uint64		drops_at_parse;
} Statement;

static dlist_head *saved_sources;
static const char *short_message;
static Portal described_portal;
static bool has_read_current_time;

/* PostgreSQL has no hook for the protocol's messages, so two private things are found here. The trial checks both. */
void
statements_start(void)
{
	CachedPlanSource *empty = CreateCachedPlan(NULL, "", CMDTAG_UNKNOWN);
	MemoryContext twin = AllocSetContextCreate(CurrentMemoryContext, "twin", ALLOCSET_DEFAULT_SIZES);

	/* The list of saved statements is circular, so its head follows the one that was saved last. */
	CompleteCachedPlan(empty, NIL, NULL, NULL, 0, NULL, NULL, 0, true);
	SaveCachedPlan(empty);
	saved_sources = dlist_container(dlist_head, head, empty->node.next);
	DropCachedPlan(empty);

	/* The buffer for a message is the first allocation after each reset of MessageContext. */
	short_message = (char *) MessageContext + ((char *) MemoryContextAlloc(twin, SHORT_MESSAGE_BYTES) - (char *) twin);
	MemoryContextDelete(twin);
}

/* FATAL is for a client that would stay in doubt even after it has prepared the statement again. */
static void
raise_stale(int level, const char *message)
{
	if (errstart(level, NULL))
	{
		errcode(ERRCODE_FEATURE_NOT_SUPPORTED);
		errmsg("%s", message);
		errdetail(STALE_DETAIL);
		errhint("%s", level == FATAL ? RECONNECT_HINT : STALE_HINT);
		errfinish(__FILE__, __LINE__, STALE_FUNCTION);
	}
}

static TupleDesc
result_of(Query *query)
{
	if (query->commandType == CMD_UTILITY)
		return UtilityReturnsTuples(query->utilityStmt) ? UtilityTupleDescriptor(query->utilityStmt) : NULL;
	if (query->commandType == CMD_SELECT)
		return ExecCleanTypeFromTL(query->targetList);
	return query->returningList ? ExecCleanTypeFromTL(query->returningList) : NULL;
}

static void
set_result(CachedPlanSource *source, TupleDesc result)
{
	MemoryContext outer = MemoryContextSwitchTo(source->context);
	TupleDesc	copy = result ? CreateTupleDescCopy(result) : NULL;

	if (source->resultDesc != NULL)
		FreeTupleDesc(source->resultDesc);
	source->resultDesc = copy;
	MemoryContextSwitchTo(outer);
}

/* Return the values of the Bind that is being processed, or NULL. */
static ParamListInfo
bound_values(CachedPlanSource *source)
{
	if (debug_query_string != source->query_string)
		return NULL;
	for (ErrorContextCallback *each = error_context_stack; each != NULL; each = each->previous)
		if (each->callback == ParamsErrorCallback)
			return ((ParamsErrorCbData *) each->arg)->params;
	return NULL;
}

/* Give a value a type that a client writes in the same way, such as another tenant's enum. Return false for any other. */
static bool
convert(ParamListInfo values, int number, Oid type)
{
	ParamExternData *value = &values->params[number];
	int32		old_modifier = -1;
	int32		new_modifier = -1;
	Oid			old_base = getBaseTypeAndTypmod(value->ptype, &old_modifier);
	Oid			new_base = getBaseTypeAndTypmod(type, &new_modifier);
	MemoryContext outer;

	if (wire_type(old_base) != wire_type(new_base) || old_modifier != new_modifier)	/* a domain can have rounded the value */
		return false;
	outer = MemoryContextSwitchTo(GetMemoryChunkContext(values));
	if (!value->isnull && old_base != new_base)
	{
		Oid			output;
		Oid			input;
		Oid			input_argument;
		bool		is_varlena;

		getTypeOutputInfo(value->ptype, &output, &is_varlena);
		getTypeInputInfo(type, &input, &input_argument);
		value->value = OidInputFunctionCall(input, OidOutputFunctionCall(output, value->value), input_argument, -1);
	}
	else if (new_base != type)
		domain_check(value->value, value->isnull, type, NULL, NULL);
	MemoryContextSwitchTo(outer);
	value->ptype = type;
	return true;
}

/* Analyze the statement as a Parse would now, and adopt its parameters. Return false if that loses a bound value. */
static bool
analyze(Statement *statement, TupleDesc *result)
{
	CachedPlanSource *source = statement->source;
	int			count = source->num_params;
	Oid		   *types = memcpy(palloc((count + 1) * sizeof(Oid)), statement->declared_types, count * sizeof(Oid));
	RawStmt    *raw = copyObjectImpl(source->raw_parse_tree);
	ParamListInfo values = bound_values(source);
	bool		has_changed = false;
	Query	   *query;

#if PG_VERSION_NUM >= 150000
	query = parse_analyze_varparams(raw, source->query_string, &types, &count, NULL);
#else
	query = parse_analyze_varparams(raw, source->query_string, &types, &count);
#endif
	*result = result_of(query);
	for (int i = 0; i < source->num_params; i++)
		if (types[i] == InvalidOid || types[i] == UNKNOWNOID)
			ereport(ERROR, errcode(ERRCODE_INDETERMINATE_DATATYPE), errmsg("could not determine data type of parameter $%d", i + 1));
	for (int i = 0; i < source->num_params; i++)
	{
		has_changed |= source->param_types[i] != types[i];
		source->param_types[i] = types[i];
	}
	if (has_changed)
		source->is_valid = false;
	statement->parameters = parameter_shape(types, source->num_params);
	statement->definition = definition_of(list_make1(query));
	for (int i = 0; values != NULL && i < source->num_params; i++)
		if (values->params[i].ptype != types[i] && !convert(values, i, types[i]))
			return false;
	return values != NULL || !has_changed;
}

/* Return the result columns. */
static TupleDesc
analyze_outside_bind(Statement *statement)
{
	bool		needs_snapshot = analyze_requires_snapshot(statement->source->raw_parse_tree);
	TupleDesc	result;

	if (needs_snapshot)
		PushActiveSnapshot(GetTransactionSnapshot());
	analyze(statement, &result);
	if (needs_snapshot)
		PopActiveSnapshot();
	return result;
}

/* PostgreSQL calls this before it analyzes an invalid statement. Bind has by then read the values with the old types. */
static void
before_analysis(ParseState *parser, void *argument)
{
	Statement  *statement = argument;
	CachedPlanSource *source = statement->source;
	TupleDesc	result;

	has_read_current_time |= statement->names_current_time;
	if ((statement->infers_types || source->resultDesc != NULL) && !analyze(statement, &result))
		raise_stale(ERROR, STALE_PARAMETERS);

	/* Describe would crash if the result disappeared now, so that case is left to PostgreSQL's own error. */
	if (source->resultDesc != NULL && result != NULL)
		set_result(source, result);
#if PG_VERSION_NUM >= 150000
	setup_parse_fixed_parameters(parser, source->param_types, source->num_params);
#else
	parse_fixed_parameters(parser, source->param_types, source->num_params);
#endif
}

static Statement *
shared_statement(const char *name)
{
	PreparedStatement *prepared = name && name[0] ? FetchPreparedStatement(name, false) : NULL;

	return prepared && prepared->plansource->parserSetup == before_analysis ? prepared->plansource->parserSetupArg : NULL;
}

static const char *
syntax_of(const char *text)
{
	const char *escapes = strchr(text, '\\') ? settings_value("standard_conforming_strings") : "";

	return psprintf("%s %s", escapes, pg_is_ascii(text) ? "" : pg_get_client_encoding_name());
}

/* Return the statement's text within the Parse message, or NULL. Its name precedes it, and the declared types follow. */
static const char *
text_in_message(void)
{
	int			client = pg_get_client_encoding();
	int			server = GetDatabaseEncoding();
	size_t		name_size = strnlen(short_message, NAMEDATALEN) + 1;
	size_t		text_size = strlen(debug_query_string) + 1;
	size_t		header_size = name_size + text_size + sizeof(uint16);
	uint16		count;

	if (client == server || client == PG_SQL_ASCII || server == PG_SQL_ASCII)
		return debug_query_string;	/* PostgreSQL has not copied it */
	if (header_size >= SHORT_MESSAGE_BYTES || memcmp(short_message + name_size, debug_query_string, text_size) != 0)
		return NULL;
	memcpy(&count, short_message + name_size + text_size, sizeof(count));
	return header_size + pg_ntoh16(count) * sizeof(Oid) < SHORT_MESSAGE_BYTES ? short_message + name_size : NULL;
}

/* With max_prepared_statements = 0, PgBouncer passes the client's own name on. */
static bool
has_shared_name(const char *text)
{
	const char *number = text - 1;

	while (isdigit((unsigned char) number[-1]))
		number--;
	return strncmp(number - strlen(SHARED_PREFIX), SHARED_PREFIX, strlen(SHARED_PREFIX)) == 0;
}

static void
read_declared_types(Statement *statement, const char *list)
{
	CachedPlanSource *source = statement->source;
	uint16		count;

	memcpy(&count, list, sizeof(count));
	statement->declared_types = MemoryContextAllocZero(source->context, (source->num_params + 1) * sizeof(Oid));
	memcpy(statement->declared_types, list + sizeof(count), Min(pg_ntoh16(count), source->num_params) * sizeof(Oid));
	for (int i = 0; i < source->num_params; i++)
	{
		statement->declared_types[i] = pg_ntoh32(statement->declared_types[i]);
		statement->infers_types |= statement->declared_types[i] != source->param_types[i];
		statement->key = hash_combine64(statement->key, statement->declared_types[i]);
	}
}

/* PostgreSQL never analyzes other statements again, and asserts that they stay valid. */
static void
invalidate(CachedPlanSource *source)
{
	if (analyze_requires_snapshot(source->raw_parse_tree))
		source->is_valid = false;
}

static void
share(CachedPlanSource *source, const char *text)
{
	Statement  *statement = MemoryContextAllocZero(source->context, sizeof(Statement));

	statement->source = source;
	statement->drops_at_parse = cache_drops;
	statement->key = hash_bytes_extended((const unsigned char *) text, strlen(text), MyDatabaseId);
	read_declared_types(statement, text + strlen(text) + 1);

	/* The rewritten queries give too late a time, so they only stand in until the first Bind has analyzed the statement. */
	statement->parameters = parameter_shape(source->param_types, source->num_params);
	statement->definition = definition_of(source->query_list);
	invalidate(source);
	statement->syntax = MemoryContextStrdup(source->context, syntax_of(text));
	statement->names_current_time = names_current_time(text);
	has_read_current_time |= statement->names_current_time;
	source->parserSetup = before_analysis;
	source->parserSetupArg = statement;
}

void
statements_after_parse(void)
{
	CachedPlanSource *source = dlist_tail_element(CachedPlanSource, node, saved_sources);
	const char *text;

	if (source->query_context != NULL && strcmp(source->query_context->name, "unnamed prepared statement") == 0)
		unnamed_after_parse(source);
	else if ((text = text_in_message()) == NULL)
		pins_hold(REASON_PREPARE);
	else if (!has_shared_name(text))
		pins_hold_during(source);
	else if (source->raw_parse_tree != NULL)
		share(source, text);
}

/* Call this with the first answer to the Describe of a statement. It writes the present types into that message. */
void
statements_describe(char *parameter_description)
{
	Statement  *statement = short_message[0] == 'S' ? shared_statement(short_message + 1) : NULL;
	CachedPlanSource *source = statement ? statement->source : NULL;
	TupleDesc	result;

	if (statement == NULL || IsAbortedTransactionBlockState())
		return;
	result = analyze_outside_bind(statement);
	set_result(source, result);
	for (int i = 0; i < source->num_params; i++)
	{
		uint32		type = pg_hton32(source->param_types[i]);

		memcpy(parameter_description + sizeof(uint16) + i * sizeof(type), &type, sizeof(type));
	}
	if (result != NULL)
		descriptions_record(statement->key, result_shape(result), statement->definition, true);
	if (statement->infers_types)
		descriptions_record(~statement->key, statement->parameters, statement->definition, true);
	client_stamp.includes_parameters |= statement->infers_types;
}

void
statements_after_bind(void)
{
	described_portal = NULL;
}

/* Call this with each RowDescription. */
void
statements_describe_portal(void)
{
	bool		is_described = debug_query_string == NULL && short_message[0] == 'P';
	Portal		portal = is_described ? GetPortalByName(short_message + 1) : NULL;
	Statement  *statement = portal ? shared_statement(portal->prepStmtName) : NULL;

	if (statement == NULL || IsAbortedTransactionBlockState())
		return;
	descriptions_record(statement->key, result_shape(portal->tupDesc), statement->definition, false);
	described_portal = portal;
}

static bool
may_know_parameters(Statement *statement)
{
	return statement->infers_types && client_stamp.includes_parameters;
}

/*
 * Bind has already rejected values of other sizes. A client need not describe each statement, so preparing again might
 * never end any other doubt.
 */
static void
check_parameters(Statement *statement)
{
	Knowledge	knowledge = descriptions_check(~statement->key, statement->parameters, statement->definition);

	if (knowledge != SHAPE_SAME && knowledge != SHAPE_EXTENDED)
		raise_stale(FATAL, STALE_PARAMETERS);
}

static void
check_result(Statement *statement, TupleDesc result)
{
	Knowledge	knowledge = descriptions_check(statement->key, result_shape(result), statement->definition);
	bool		can_learn = (knowledge == SHAPE_EXTENDED || knowledge == SHAPE_RETYPED) && descriptions_can_learn();

	if (knowledge != SHAPE_SAME)
		raise_stale(can_learn ? ERROR : FATAL, STALE_RESULT);
}

void
statements_before_execution(const char *text)
{
	bool		is_from_client = ActivePortal && ActivePortal->sourceText == text;
	Statement  *statement = is_from_client ? shared_statement(ActivePortal->prepStmtName) : NULL;

	if (statement == NULL)
		return;
	if (ActivePortal->tupDesc != NULL && ActivePortal != described_portal)
		check_result(statement, ActivePortal->tupDesc);
	if (may_know_parameters(statement))
		check_parameters(statement);
	if (strcmp(statement->syntax, " ") != 0 && strcmp(statement->syntax, syntax_of(text)) != 0)
		ereport(ERROR, errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				errmsg("this statement was prepared with another client_encoding or standard_conforming_strings"),
				errhint(SESSION_PORT_HINT));
}

/* The next client must not get the time at which this one's statement was analyzed. */
void
statements_release(void)
{
	dlist_iter	each;

	if (!has_read_current_time)
		return;
	has_read_current_time = false;
	dlist_foreach(each, saved_sources)
	{
		CachedPlanSource *source = dlist_container(CachedPlanSource, node, each.cur);

		if (source->parserSetup == before_analysis && ((Statement *) source->parserSetupArg)->names_current_time)
			invalidate(source);
	}
}

/* Some drivers close a statement with SQL. PgBouncer has prepared it under another name, and closes it by itself. */
bool
statements_is_foreign_deallocate(Node *statement)
{
	const char *name = IsA(statement, DeallocateStmt) ? ((DeallocateStmt *) statement)->name : NULL;

	return name && FetchPreparedStatement(name, false) == NULL;
}

static Statement *
statement_being_bound(void)
{
	dlist_iter	each;

	dlist_foreach(each, saved_sources)
	{
		CachedPlanSource *source = dlist_container(CachedPlanSource, node, each.cur);

		if (source->query_string == debug_query_string && source->parserSetup == before_analysis)
			return source->parserSetupArg;
	}
	return NULL;
}

/* Use a type that reads any value for each that may have been dropped. The next Bind then reaches the analysis. */
static void
replace_dropped_types(Statement *statement, Oid replacement)
{
	CachedPlanSource *source = statement->source;

	for (int i = 0; i < source->num_params; i++)
		if (source->param_types[i] != statement->declared_types[i] && source->param_types[i] >= FirstNormalObjectId)
			source->param_types[i] = replacement;
	source->is_valid = false;
}

/* A new statement is invalid too, but has the types of its own Parse. */
static bool
may_have_other_types(Statement *statement)
{
	return !statement->source->is_valid && statement->drops_at_parse != cache_drops;
}

/* Bind reads the values before the statement can get new types, and that can fail. */
void
statements_explain(ErrorData *error)
{
	int			code = error->sqlerrcode;
	bool		is_binary = code == ERRCODE_INVALID_BINARY_REPRESENTATION || code == ERRCODE_PROTOCOL_VIOLATION;
	bool		is_unreadable = is_binary || ERRCODE_TO_CATEGORY(code) == ERRCODE_DATA_EXCEPTION;
	bool		lacks_text_type = is_raised_by(error, "getTypeInputInfo");
	bool		lacks_type = code == ERRCODE_INTERNAL_ERROR && (lacks_text_type || is_raised_by(error, "getTypeBinaryInputInfo"));
	Statement  *statement = is_unreadable || lacks_type ? statement_being_bound() : NULL;

	if (statement == NULL)
		return;
	if (lacks_type)
		replace_dropped_types(statement, lacks_text_type ? TEXTOID : BYTEAOID);
	if (lacks_type || (is_binary && may_know_parameters(statement) &&
					   descriptions_have_changed(~statement->key, statement->parameters, statement->definition)))
	{
		/* The driver would otherwise never prepare again. */
		error->sqlerrcode = ERRCODE_FEATURE_NOT_SUPPORTED;
		error->funcname = STALE_FUNCTION;
		error->message = pstrdup(STALE_PARAMETERS);
		error->detail = pstrdup(STALE_DETAIL);
		error->hint = pstrdup(STALE_HINT);
	}
	else if (statement->infers_types && may_have_other_types(statement) && error->hint == NULL)
		error->hint = pstrdup("If the value is right, this pooled connection has prepared the statement for other tables. " SESSION_PORT_HINT);
}
