/*
 * Know whether a client still has the right types for a prepared statement.
 *
 * Many drivers ask once for a statement's parameters and columns, here called its shapes. PgBouncer silently prepares the
 * statement again on other server connections, perhaps after a migration. A list of all that a client has learned would
 * differ between all clients, and cost a handover for each transaction. So a client carries a stamp, which it shares with
 * others. The server that has sent all its shapes knows which have changed since. Another server has only the catalog's
 * times, so the client also carries the shapes whose definitions are newer than its stamp.
 *
 * All times are full transaction IDs, which keep their meaning on another member. history.c has the exceptions.
 */
#include "sessions.h"

#include "catalog/namespace.h"
#include "common/hashfn.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

/* Shapes that only another server would need leave room for the others, and those leave room for settings. */
#define SPARE_BYTES (STATE_BYTES / 2)
#define NEEDED_BYTES (STATE_BYTES * 5 / 6)
#define ENTRY_BYTES 28
#define BOTH_SHAPES "x"
#define MOST_SCHEMAS 64
#define SLOTS_PER_BUCKET 16

/* A shape that changes this often differs between clients, as with temporary tables. Each client then carries its own. */
#define UNSTABLE_CHANGES 4
#define UNSTABLE_MS 600000

/* Return a hash of the schemas' names. A major upgrade changes their OIDs. */
static uint32
current_search_path(void)
{
	static uint64 last_oids;
	static uint32 names;
	Oid			schemas[MOST_SCHEMAS];
	int			count = fetch_search_path_array(schemas, MOST_SCHEMAS);
	uint64		oids;

	count = Min(count, MOST_SCHEMAS);
	oids = hash_bytes_extended((const unsigned char *) schemas, count * sizeof(Oid), cache_drops);
	if (oids != last_oids)
	{
		uint32		hash = 0;

		for (int i = 0; i < count; i++)
			hash = hash_combine(hash, hash_of_name(get_namespace_name(schemas[i])));
		names = hash | 1;
		last_oids = oids;
	}
	return names;
}

static Knowledge
kind_of_change(Shape old, Shape new)
{
	return old.layout == new.layout || list_member_int(new.prefixes, old.identity) ? SHAPE_EXTENDED : SHAPE_RETYPED;
}

static void
raise_to(uint64 *time, uint64 least)
{
	uint64		found = __atomic_load_n(time, __ATOMIC_ACQUIRE);

	while (found < least && !__atomic_compare_exchange_n(time, &found, least, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
		;
}

/* Return the statement's slot, which is taken from another statement if its bucket is full. */
static ShapeSlot *
slot_for(uint64 key)
{
	ShapeSlot  *bucket = &shared->shapes[(key >> 32) % (SHAPE_SLOTS / SLOTS_PER_BUCKET) * SLOTS_PER_BUCKET];

	for (int i = 0; i < SLOTS_PER_BUCKET; i++)
	{
		uint32		found = __atomic_load_n(&bucket[i].key, __ATOMIC_ACQUIRE);

		if (found == 0 && __atomic_compare_exchange_n(&bucket[i].key, &found, (uint32) key, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
			return &bucket[i];
		if (found == (uint32) key)
			return &bucket[i];
	}
	bucket += (uint32) key % SLOTS_PER_BUCKET;
	raise_to(&bucket->evicted_at, next_transaction());
	__atomic_store_n(&bucket->key, (uint32) key, __ATOMIC_RELEASE);
	return bucket;
}

static bool
changes_often(const ShapeSlot *slot)
{
	return slot->changes >= UNSTABLE_CHANGES && slot->changes_expire > GetCurrentStatementStartTimestamp();
}

/*
 * A migration has its own time, which can be long before this first use. A DROP that uncovers an older object has none,
 * but followed the last use of the old shape. Any other change counts from now.
 */
static void
note_change(ShapeSlot *slot, Knowledge kind, Definition definition, uint32 search_path)
{
	bool		has_same_path = search_path != 0 && search_path == slot->search_path;
	bool		is_migration = has_same_path && definition.written_at > slot->written_at;
	bool		is_for_same_client = has_same_path || (!definition.is_temporary && definition.written_at >= slot->latest_stamp);
	uint64		time = is_migration ? Max(definition.written_at, slot->latest_stamp) : next_transaction();

	raise_to(&slot->changed_at, time);
	if (kind == SHAPE_RETYPED)
		raise_to(&slot->retyped_at, time);
	if (kind == SHAPE_RETYPED && is_for_same_client && !changes_often(slot))
		raise_to(&slot->retyped_number, slot->latest_number);
	if (is_migration)
		return;
	slot->changes = slot->changes_expire > GetCurrentStatementStartTimestamp() ? slot->changes + 1 : 1;
	slot->changes_expire = TimestampTzPlusMilliseconds(GetCurrentStatementStartTimestamp(), UNSTABLE_MS);
}

/* Return the statement's history on this server, brought up to date. */
static ShapeSlot *
history_of(uint64 key, Shape shape, Definition definition, uint32 search_path)
{
	ShapeSlot  *slot = slot_for(key);
	uint64		found = __atomic_load_n(&slot->key_and_identity, __ATOMIC_ACQUIRE);

	if (definition.is_temporary)
		search_path = 0;
	if (found >> 32 != (uint32) key)
	{
		slot->changes = 0;
		raise_to(&slot->defined_at, definition.written_at);
	}
	else if ((uint32) found != shape.identity)
		note_change(slot, kind_of_change((Shape) {found, slot->layout}, shape), definition, search_path);
	else if (slot->search_path == search_path && slot->written_at == definition.written_at)
		return slot;
	slot->layout = shape.layout;
	slot->search_path = search_path;
	slot->written_at = definition.written_at;
	__atomic_store_n(&slot->key_and_identity, key << 32 | shape.identity, __ATOMIC_RELEASE);
	return slot;
}

static const char *
carried_shape(uint32 key)
{
	const State *state = &carrier_session()->carried;

	return state_has_kind(state, KNOWN_SHAPE) ? state_get(state, KNOWN_SHAPE, psprintf("%x", key)) : NULL;
}

static bool
has_room(int most_bytes)
{
	const State *state = &carrier_session()->carried;
	int			needed = state->length + ENTRY_BYTES;

	return needed <= STATE_BYTES && needed - state_settings_length(state) <= most_bytes;
}

bool
descriptions_can_learn(void)
{
	return has_room(NEEDED_BYTES);
}

static const char *
as_text(Shape shape)
{
	return psprintf("%x.%x", shape.identity, shape.layout);
}

static void
carry(uint32 key, const char *text, int most_bytes)
{
	if (carried_shape(key) != NULL || has_room(most_bytes))
		carrier_put(KNOWN_SHAPE, psprintf("%x", key), text);
}

static Knowledge
compare(uint64 key, Shape shape, Definition definition, uint32 search_path)
{
	const ShapeSlot *history = history_of(key, shape, definition, search_path);
	const char *carried = carried_shape(key);
	Shape		known;

	if (carried != NULL && sscanf(carried, "%x.%x", &known.identity, &known.layout) != 2)
		return SHAPE_AMBIGUOUS;
	if (carried != NULL)
		return known.identity == shape.identity ? SHAPE_SAME : kind_of_change(known, shape);
	if (client_stamp.since == 0)
		return SHAPE_SAME;
	if (history->retyped_at >= client_stamp.since)
		return SHAPE_RETYPED;
	if (carrier_stamp_is_ahead())
		return SHAPE_UNKNOWN;
	if (client_stamp.server != shared->server || history->evicted_at >= client_stamp.since)
	{
		if (history->defined_at >= client_stamp.since || search_path != client_stamp.search_path)
			return SHAPE_UNKNOWN;
	}
	return history->changed_at >= client_stamp.since ? SHAPE_EXTENDED : SHAPE_SAME;
}

/* Call this after a migration, so that later clients are not suspected of knowing the old shapes. */
void
descriptions_renew_stamp(void)
{
	__atomic_add_fetch(&shared->stamp_number, 1, __ATOMIC_SEQ_CST);
	shared->stamp_since = 0;
}

/* Give later clients a stamp after this change, so that they carry nothing for it. */
static void
take_stamp(uint64 change, uint64 retyped_number, uint32 search_path)
{
	uint64		since = shared->stamp_since;
	bool		is_outdated = since == 0 || (change >= since && full_transaction_id(RecentXmin) > change);

	raise_to(&shared->stamp_number, retyped_number + 1);
	if (is_outdated)
	{
		uint64		oldest_open = full_transaction_id(RecentXmin);
		WalPoint	present = history_flush();

		raise_to(&shared->stamp_timeline, present.timeline);
		raise_to(&shared->stamp_lsn, present.lsn);

		/* Clients that arrive together must get one stamp, or each would need handovers. */
		if (__atomic_compare_exchange_n(&shared->stamp_since, &since, oldest_open, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST) || since == 0)
			since = oldest_open;
	}
	if (client_stamp.since == 0)
	{
		WalPoint	point = {shared->stamp_lsn, shared->stamp_timeline, history_present().system};

		client_stamp = (Stamp) {since, shared->stamp_number, point, shared->server, search_path};
	}
	if (client_stamp.server != shared->server)
		client_stamp.server = 0;
}

static bool
may_know_old_shape(const ShapeSlot *history, Definition definition)
{
	if (definition.is_temporary)
		return false;
	if (client_stamp.server == shared->server)
		return client_stamp.number <= history->retyped_number;
	return definition.written_at >= client_stamp.since || history->retyped_number != 0;
}

static bool
is_unknown_elsewhere(Definition definition, uint32 search_path)
{
	return definition.written_at >= client_stamp.since || search_path != client_stamp.search_path;
}

/*
 * Call this when the client is sent a shape. Most drivers keep a statement's, and ask for a portal's each time.
 *
 * A client can have prepared one text twice, and PgBouncer does not say which of the two it runs. So a new shape replaces
 * the old one only if the client could not misread it. Other clients' tables alone do not give this client another shape.
 */
void
descriptions_record(uint64 key, Shape shape, Definition definition, bool is_kept)
{
	uint32		search_path = current_search_path();
	Knowledge	knowledge = compare(key, shape, definition, search_path);
	ShapeSlot  *history = history_of(key, shape, definition, search_path);
	bool		may_know_both = knowledge == SHAPE_RETYPED && (carried_shape(key) != NULL || may_know_old_shape(history, definition));
	bool		is_unstable = definition.is_temporary || changes_often(history);
	uint64		last_event = Max(history->changed_at, history->evicted_at);

	take_stamp(is_unstable ? 0 : Max(definition.written_at, last_event), history->retyped_number, search_path);
	raise_to(&history->latest_stamp, client_stamp.since);
	raise_to(&history->latest_number, client_stamp.server == shared->server ? client_stamp.number : 1);
	if (may_know_both || knowledge == SHAPE_AMBIGUOUS)
		carry(key, BOTH_SHAPES, NEEDED_BYTES);
	else if (knowledge != SHAPE_SAME || is_unstable || history->changed_at >= client_stamp.since)
		carry(key, as_text(shape), NEEDED_BYTES);
	else if (is_kept && is_unknown_elsewhere(definition, search_path))
		carry(key, as_text(shape), SPARE_BYTES);

	/* If the client has no room for the shape, its stamp must not count on a server that may have another. */
	if (is_kept && carrier_stamp_is_ahead() && carried_shape(key) == NULL)
		client_stamp.since = 1;
	else if (is_kept && definition.written_at >= client_stamp.since && carried_shape(key) == NULL)
		client_stamp.taken_at = history_flush();
	if (search_path != client_stamp.search_path && carried_shape(key) == NULL)
		client_stamp.search_path = 0;
}

/* Call this when the client relies on a shape. */
Knowledge
descriptions_check(uint64 key, Shape shape, Definition definition)
{
	uint32		search_path = current_search_path();
	Knowledge	knowledge = compare(key, shape, definition, search_path);

	if (knowledge != SHAPE_SAME || client_stamp.since == 0)
		return knowledge;
	raise_to(&slot_for(key)->latest_stamp, client_stamp.since);
	if (is_unknown_elsewhere(definition, search_path))
		carry(key, as_text(shape), SPARE_BYTES);
	return knowledge;
}

/* This reads no catalog, so it can be called for an error. Without the search path, a change counts from now. */
bool
descriptions_have_changed(uint64 key, Shape shape, Definition definition)
{
	return compare(key, shape, definition, 0) != SHAPE_SAME;
}
