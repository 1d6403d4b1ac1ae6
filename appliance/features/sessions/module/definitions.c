/* Find out what a statement depends on: catalog rows, the forms of its values, and the current time. */
#include "sessions.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_attribute.h"
#include "catalog/pg_class.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "nodes/nodeFuncs.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#if PG_VERSION_NUM >= 160000
#define used_relations(query) ((query)->rteperminfos)
typedef RTEPermissionInfo UsedRelation;
#else
#define used_relations(query) ((query)->rtable)
typedef RangeTblEntry UsedRelation;
#endif

uint64
next_transaction(void)
{
	return U64FromFullTransactionId(ReadNextFullTransactionId());
}

uint64
full_transaction_id(TransactionId past)
{
	uint64		next = next_transaction();
	uint32		age = (uint32) next - past;

	return TransactionIdIsNormal(past) && age < next ? next - age : 1;
}

static void
note_row(HeapTuple row, Oid schema, const char *name, int column, Definition *newest)
{
	/* A frozen row keeps this ID. After a wraparound, it can only seem too new. */
	uint64		written_at = history_original_time(schema, name, column, full_transaction_id(HeapTupleHeaderGetRawXmin(row->t_data)));

	newest->written_at = Max(newest->written_at, written_at);
}

/* A type or function also depends on its schema, which can be renamed. */
static void
note_object(int cache, Oid object, Definition *newest)
{
	bool		can_change = object >= FirstNormalObjectId || (cache == NAMESPACEOID && object == PG_PUBLIC_NAMESPACE);
	HeapTuple	row = can_change ? SearchSysCache1(cache, ObjectIdGetDatum(object)) : NULL;
	Oid			schema = object;
	const char *name = NULL;

	if (!HeapTupleIsValid(row))
		return;
	if (cache == TYPEOID)
	{
		schema = ((Form_pg_type) GETSTRUCT(row))->typnamespace;
		name = NameStr(((Form_pg_type) GETSTRUCT(row))->typname);
	}
	else if (cache == PROCOID)
	{
		schema = ((Form_pg_proc) GETSTRUCT(row))->pronamespace;
		name = NameStr(((Form_pg_proc) GETSTRUCT(row))->proname);
	}
	note_row(row, schema, name, 0, newest);
	ReleaseSysCache(row);
	if (cache != NAMESPACEOID)
		note_object(NAMESPACEOID, schema, newest);
}

static bool
has_column(const Bitmapset *columns, AttrNumber number)
{
	return bms_is_member(number - FirstLowInvalidHeapAttributeNumber, columns);
}

/* TRUNCATE, GRANT and much else rewrite a table's own row. That of its type changes with its name. */
static void
note_relation(Oid relation, const Bitmapset *columns, Definition *newest)
{
	HeapTuple	row;
	Oid			schema;
	const char *name;

	if (relation < FirstNormalObjectId)
		return;
	schema = get_rel_namespace(relation);
	name = get_rel_name(relation);
	newest->is_temporary |= get_rel_persistence(relation) == RELPERSISTENCE_TEMP;
	note_object(TYPEOID, get_rel_type_id(relation), newest);
	note_object(NAMESPACEOID, schema, newest);
	for (AttrNumber number = 1; (row = SearchSysCache2(ATTNUM, ObjectIdGetDatum(relation), Int16GetDatum(number))); number++)
	{
		bool		is_used = has_column(columns, number) || has_column(columns, InvalidAttrNumber);

		if (is_used || ((Form_pg_attribute) GETSTRUCT(row))->attisdropped)
			note_row(row, schema, name, number, newest);
		ReleaseSysCache(row);
	}
}

static bool
note_definitions(Node *node, Definition *newest)
{
	Query	   *query = (Query *) node;
	ListCell   *cell;

	if (node == NULL)
		return false;
	if (IsA(node, FuncExpr) && ((FuncExpr *) node)->funcid >= FirstNormalObjectId)
	{
		Bitmapset  *whole_row = bms_make_singleton(InvalidAttrNumber - FirstLowInvalidHeapAttributeNumber);

		note_object(PROCOID, ((FuncExpr *) node)->funcid, newest);
		note_relation(get_typ_typrelid(((FuncExpr *) node)->funcresulttype), whole_row, newest);
	}
	else if (IsA(node, TargetEntry))
		note_object(TYPEOID, exprType((Node *) ((TargetEntry *) node)->expr), newest);
	else if (IsA(node, Param))
		note_object(TYPEOID, ((Param *) node)->paramtype, newest);
	if (!IsA(node, Query))
		return expression_tree_walker(node, note_definitions, newest);
	if (query->utilityStmt != NULL && IsA(query->utilityStmt, CallStmt))
		return note_definitions((Node *) ((CallStmt *) query->utilityStmt)->funcexpr, newest);
	foreach(cell, used_relations(query))
	{
		UsedRelation *used = lfirst(cell);

		note_relation(used->relid, bms_union(used->selectedCols, bms_union(used->insertedCols, used->updatedCols)), newest);
	}
	return query_tree_walker(query, note_definitions, newest, 0);
}

/* Return when a column, type or function that these queries use was last written to the catalog. */
Definition
definition_of(List *queries)
{
	Definition	newest = {1, false};

	note_definitions((Node *) queries, &newest);
	return newest;
}

/* Return one type for all whose values look the same to a client. */
Oid
wire_type(Oid type)
{
	if (type >= FirstNormalObjectId)
		type = getBaseType(type);
	return type == VARCHAROID || (type >= FirstNormalObjectId && type_is_enum(type)) ? TEXTOID : type;
}

Shape
parameter_shape(const Oid *types, int count)
{
	Shape		shape = {0};

	for (int i = 0; i < count; i++)
	{
		Oid			type = wire_type(types[i]);

		shape.identity = hash_combine(shape.identity, murmurhash32(type));
		shape.layout = hash_combine(shape.layout, murmurhash32(type == INT2OID || type == INT4OID ? INT8OID : type));
	}
	return shape;
}

Shape
result_shape(TupleDesc result)
{
	Shape		shape = {0};

	for (int i = 0; i < result->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(result, i);
		const char *name = NameStr(column->attname);

		shape.prefixes = lappend_int(shape.prefixes, shape.identity);
		shape.identity = hash_combine(shape.identity, hash_bytes((const unsigned char *) name, strlen(name)));
		shape.identity = hash_combine(shape.identity, murmurhash32(wire_type(column->atttypid)));
	}
	shape.layout = shape.identity;
	return shape;
}

static bool
begins_with_time_word(const char *text)
{
	static const char *const words[] = {"now", "today", "tomorrow", "yesterday"};

	for (int i = 0; i < lengthof(words); i++)
	{
		size_t		length = strlen(words[i]);

		if (pg_strncasecmp(text, words[i], length) == 0 && !isalpha((unsigned char) text[length]) && text[length] != '(')
			return true;
	}
	return false;
}

/* The analysis turns a literal such as 'now' or '[today,)' into a value. A wrong guess only costs a plan. */
bool
names_current_time(const char *text)
{
	bool		is_quoted = false;
	bool		follows_quote = false;

	for (; *text != '\0'; text++)
	{
		bool		is_quote = *text == '\'' || *text == '$';

		if ((follows_quote || (is_quoted && !isalpha((unsigned char) text[-1]))) && begins_with_time_word(text))
			return true;
		is_quoted ^= *text == '\'';
		follows_quote = is_quote || (follows_quote && strchr("[({, ", *text) != NULL);
	}
	return false;
}
