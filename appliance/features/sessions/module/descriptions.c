/*
 * Know whether a client still has the right types for a prepared statement.
 *
 * Many drivers ask once for a statement's parameters and columns, here called its shapes. PgBouncer silently prepares the
 * statement again on other server connections, perhaps after a migration. A list of all that a client has learned would
 * differ between all clients, and cost a handover for each transaction. So a client carries only a stamp, which it shares
 * with others, and the shapes that it has learned of statements that have changed since that stamp.
 *
 * All times are full transaction IDs, which keep their meaning on another member.
 */
#include "sessions.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "catalog/pg_attribute.h"
#include "nodes/nodeFuncs.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#if PG_VERSION_NUM >= 160000
#define used_relations(query) ((query)->rteperminfos)
typedef RTEPermissionInfo UsedRelation;
#else
#define used_relations(query) ((query)->rtable)
typedef RangeTblEntry UsedRelation;
#endif

typedef struct KnownShape
{
	uint32		key;
	uint32		shape;
} KnownShape;

/* The shapes that did not fit into the client's state. The client is then pinned. */
static HTAB *uncarried;

static uint64
next_transaction(void)
{
	return U64FromFullTransactionId(ReadNextFullTransactionId());
}

static uint64
full_id(TransactionId past)
{
	uint64		next = next_transaction();
	uint32		age = (uint32) next - past;

	return TransactionIdIsNormal(past) && age < next ? next - age : 1;
}

static void
note_row(HeapTuple row, TransactionId *newest)
{
	TransactionId written = HeapTupleHeaderGetXmin(row->t_data);

	if (TransactionIdFollows(written, *newest))
		*newest = written;
}

static void
note_object(int cache, Oid object, TransactionId *newest)
{
	HeapTuple	row = object >= FirstNormalObjectId ? SearchSysCache1(cache, ObjectIdGetDatum(object)) : NULL;

	if (!HeapTupleIsValid(row))
		return;
	note_row(row, newest);
	ReleaseSysCache(row);
}

static bool
has_column(const Bitmapset *columns, AttrNumber number)
{
	return bms_is_member(number - FirstLowInvalidHeapAttributeNumber, columns);
}

/* TRUNCATE, GRANT and much else rewrite a table's own row. That of its type changes with its name. */
static void
note_relation(Oid relation, const Bitmapset *columns, TransactionId *newest)
{
	HeapTuple	row;

	if (relation < FirstNormalObjectId)
		return;
	note_object(TYPEOID, get_rel_type_id(relation), newest);
	note_object(NAMESPACEOID, get_rel_namespace(relation), newest);
	for (AttrNumber number = 1; (row = SearchSysCache2(ATTNUM, ObjectIdGetDatum(relation), Int16GetDatum(number))); number++)
	{
		bool		is_used = has_column(columns, number) || has_column(columns, InvalidAttrNumber);

		if (is_used || ((Form_pg_attribute) GETSTRUCT(row))->attisdropped)
			note_row(row, newest);
		ReleaseSysCache(row);
	}
}

static bool
note_definitions(Node *node, TransactionId *newest)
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

/* Return when a column or function that these queries use was last written to the catalog. No shape has changed later. */
uint64
descriptions_defined_at(List *queries)
{
	TransactionId newest = InvalidTransactionId;

	note_definitions((Node *) queries, &newest);
	return full_id(newest);
}

/* Return when the shape last changed. The catalog's time is too late after harmless changes, so it is only the first guess. */
static uint64
changed_at(uint64 key, uint32 shape, uint64 defined_at)
{
	ShapeSlot  *slot = &shared->shapes[(key >> 32) % SHAPE_SLOTS];
	uint64		found = __atomic_load_n(&slot->key_and_shape, __ATOMIC_ACQUIRE);
	uint64		known = __atomic_load_n(&slot->changed_at, __ATOMIC_ACQUIRE);
	uint64		changed;

	if (found == (key << 32 | shape))
		return known;
	changed = found >> 32 == (uint32) key ? next_transaction() : defined_at;
	while (known < changed && !__atomic_compare_exchange_n(&slot->changed_at, &known, changed, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
		;
	__atomic_store_n(&slot->key_and_shape, key << 32 | shape, __ATOMIC_RELEASE);
	return Max(known, changed);
}

/* Give later clients a stamp after this change, so that they carry nothing for it. Open transactions may still change more. */
static void
advance_stamp(uint64 change)
{
	uint64		oldest_open;

	if (change < shared->stamp)
		return;
	oldest_open = full_id(RecentXmin);
	if (oldest_open > change || shared->stamp == 0)
		shared->stamp = oldest_open;
}

static void
remember(uint32 key, uint32 shape)
{
	HASHCTL		sizes = {.keysize = sizeof(key), .entrysize = sizeof(KnownShape)};
	KnownShape *known;

	if (uncarried == NULL && carrier_put(KNOWN_SHAPE, psprintf("%x", key), psprintf("%x", shape)))
		return;
	pins_hold(REASON_PREPARE);
	if (uncarried == NULL)
		uncarried = hash_create("known shapes", 64, &sizes, HASH_ELEM | HASH_BLOBS);
	known = hash_search(uncarried, &key, HASH_ENTER, NULL);
	known->shape = shape;
}

static bool
recall(uint32 key, uint32 *shape)
{
	const State *state = &carrier_session()->carried;
	KnownShape *known = uncarried ? hash_search(uncarried, &key, HASH_FIND, NULL) : NULL;
	const char *carried = state_has_kind(state, KNOWN_SHAPE) ? state_get(state, KNOWN_SHAPE, psprintf("%x", key)) : NULL;

	if (known != NULL)
		*shape = known->shape;
	else if (carried != NULL)
		*shape = strtoul(carried, NULL, 16);
	return known != NULL || carried != NULL;
}

/* Call this when the client is sent a shape. */
void
descriptions_record(uint64 key, uint32 shape, uint64 defined_at)
{
	uint64		changed = changed_at(key, shape, defined_at);
	uint64		latest = Max(changed, defined_at);	/* another member would know only the second */
	uint32		earlier_shape;

	advance_stamp(latest);
	if (client_stamp.since == 0)
		client_stamp.since = shared->stamp;
	if (latest >= client_stamp.since || recall(key, &earlier_shape))
		remember(key, shape);
}

/* Return false if the client may have learned another shape. */
bool
descriptions_match(uint64 key, uint32 shape, uint64 defined_at)
{
	uint64		changed = changed_at(key, shape, defined_at);
	uint32		known_shape;

	if (recall(key, &known_shape))
		return known_shape == shape;
	return client_stamp.since == 0 || changed < client_stamp.since;
}
