/*
 * Make currval and lastval return the client's own values, or fail.
 *
 * PostgreSQL keeps them in a private table, together with the numbers that a sequence with CACHE has reserved. Dropping
 * that table at each release would waste those numbers. If it has any, it stays until a client asks for a value.
 */
#include "sessions.h"

#include "catalog/pg_class.h"
#include "commands/sequence.h"
#include "utils/acl.h"
#include "utils/fmgrprotos.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define TABLE_NAME "Sequence values"
#define LAST_USED "last"		/* the entry that names the sequence of lastval */

/*
 * A client with values needs a handover for each transaction. They are carried only for a role that has asked for one,
 * and for this many transactions before that is known.
 */
#define TRIAL_REPORTS 1000

/* SeqTableData of PostgreSQL's sequence.c. The trial checks this layout. */
typedef struct SequenceValue
{
	Oid			sequence;
	Oid			file;
	LocalTransactionId transaction;
	bool		is_valid;
	int64		last;
	int64		reserved_until;
	int64		increment;
} SequenceValue;

/* A value that was there before the present client could advance the sequence. */
typedef struct EarlierValue
{
	Oid			sequence;
	Oid			file;
	int64		last;
} EarlierValue;

static HTAB *values;
static HTAB *earlier_values;	/* exists together with `values` */
static bool is_prepared;		/* since the last release, `values` has only the client's own */
static bool has_set_value;
static bool is_released = true;

static void
on_drop(void *unused)
{
	values = NULL;
}

/* A hash table has a memory context of its own, whose identifier is the table's name and lies directly behind it. */
static bool
find_values(void)
{
	static MemoryContextCallback callback = {.func = on_drop};
	MemoryContext context = TopMemoryContext->firstchild;
	HASHCTL		sizes = {.keysize = sizeof(Oid), .entrysize = sizeof(EarlierValue)};

	if (values != NULL)
		return true;
	while (context != NULL && (context->ident == NULL || strcmp(context->ident, TABLE_NAME) != 0))
		context = context->nextchild;
	if (context == NULL)
		return false;
	sizes.hcxt = context;
	earlier_values = hash_create("earlier sequence values", 16, &sizes, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	values = (HTAB *) (context->ident - (context->firstchild->ident - (char *) earlier_values));
	MemoryContextRegisterResetCallback(context, &callback);
	return true;
}

/* A restarted sequence has another file, and can give the same number again. */
static bool
is_advanced(SequenceValue *value)
{
	EarlierValue *earlier = hash_search(earlier_values, &value->sequence, HASH_FIND, NULL);

	if (earlier == NULL || earlier->last != value->last)
		return true;
	return earlier->file != value->file && value->last != value->reserved_until;
}

/* List the values that the present client has made, or else the others. */
static List *
list_values(bool advanced)
{
	List	   *found = NIL;
	HASH_SEQ_STATUS scan;
	SequenceValue *value;

	if (!find_values())
		return NIL;
	hash_seq_init(&scan, values);
	while ((value = hash_seq_search(&scan)) != NULL)
		if (value->is_valid && advanced == is_advanced(value))
			found = lappend(found, value);
	return found;
}

static void
note_as_earlier(SequenceValue *value)
{
	EarlierValue *earlier = hash_search(earlier_values, &value->sequence, HASH_ENTER, NULL);

	earlier->file = value->file;
	earlier->last = value->last;
}

/* Return PostgreSQL's entry, or NULL if the client could not read it anyway. */
static SequenceValue *
open_value(Oid sequence)
{
	LOCAL_FCINFO(call, 1);

	if (get_rel_relkind(sequence) != RELKIND_SEQUENCE ||
		pg_class_aclcheck(sequence, GetUserId(), ACL_SELECT | ACL_USAGE) != ACLCHECK_OK)
		return NULL;
	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum) {ObjectIdGetDatum(sequence), false};
	pg_sequence_last_value(call);	/* only creates the entry */
	return find_values() ? hash_search(values, &sequence, HASH_FIND, NULL) : NULL;
}

/* Only nextval chooses the sequence of lastval. With one reserved number, it does not touch the sequence itself. */
static void
make_last_used(SequenceValue *value)
{
	bool		is_read_only = XactReadOnly;

	value->increment = 1;
	value->last = value->reserved_until - 1;
	XactReadOnly = false;
	nextval_internal(value->sequence, false);
	XactReadOnly = is_read_only;
}

static void
restore(bool with_last_used)
{
	State		state = client_session->carried;
	const char *last_used = with_last_used ? state_get(&state, SEQUENCE_VALUE, LAST_USED) : NULL;

	foreach_entry(entry, &state)
	{
		SequenceValue *value = entry.kind == SEQUENCE_VALUE ? open_value(atooid(entry.name)) : NULL;

		if (value == NULL || value->is_valid)
			continue;
		value->is_valid = true;
		value->last = strtoll(entry.value, NULL, 10);
		value->reserved_until = value->last;
		if (last_used != NULL && strcmp(last_used, entry.name) == 0)
			make_last_used(value);
		note_as_earlier(value);
	}
}

static void
hide(SequenceValue *foreign)
{
	foreign->is_valid = false;
	foreign->reserved_until = foreign->last;
	hash_search(earlier_values, &foreign->sequence, HASH_REMOVE, NULL);
}

/* A client's setval must also end the numbers that its next server connection has reserved. */
void
sequences_before_statement(void)
{
	static uint32 known;

	if (!is_released)
		return;
	is_released = false;
	if (known == shared->sequences_set)
		return;
	known = shared->sequences_set;
	ResetSequenceCaches();
}

/* Call this before currval, lastval or setval. After a setval, a changed value would no longer prove a nextval. */
void
sequences_before_use(bool is_read)
{
	bool		has_advanced;
	ListCell   *cell;

	sequences_before_statement();
	has_set_value |= !is_read;
	if (is_read)
		status_tally()->reads_sequences = true;
	if (is_prepared)
		return;
	has_advanced = list_values(true) != NIL;
	if (!has_advanced)
		ResetSequenceCaches();	/* nothing else makes lastval forget its sequence */
	foreach(cell, list_values(false))
		hide(lfirst(cell));
	is_prepared = true;
	restore(!has_advanced);
}

static bool
carry(List *advanced)
{
	const char *last_used = NULL;
	ListCell   *cell;

	foreach(cell, advanced)
	{
		SequenceValue *value = lfirst(cell);

		last_used = psprintf("%u", value->sequence);
		if (!carrier_put(SEQUENCE_VALUE, last_used, psprintf("%lld", (long long) value->last)))
			return false;
	}
	if (list_length(advanced) > 1 || has_set_value) /* PostgreSQL does not show which it used last */
		last_used = NULL;
	return advanced == NIL || carrier_put(SEQUENCE_VALUE, LAST_USED, last_used);
}

static bool
is_worth_carrying(void)
{
	Tally	   *role = status_tally();

	return role->reads_sequences || (role->sequence_reports < TRIAL_REPORTS && ++role->sequence_reports < TRIAL_REPORTS);
}

void
sequences_release(void)
{
	const State *state = &client_session->carried;
	List	   *advanced = list_values(true);
	bool		has_values = advanced != NIL || state_settings_length(state) < state->length;
	bool		has_reserved_numbers = false;
	ListCell   *cell;

	if (has_values && !(is_worth_carrying() && carry(advanced)))
		carrier_remove_all(SEQUENCE_VALUE);
	foreach(cell, advanced)
		note_as_earlier(lfirst(cell));
	foreach(cell, list_values(false))
	{
		SequenceValue *value = lfirst(cell);

		if (value->last == value->reserved_until)
			hide(value);
		has_reserved_numbers |= value->is_valid;
	}
	if (values != NULL && !has_reserved_numbers)
		ResetSequenceCaches();
	if (has_set_value)
		__atomic_add_fetch(&shared->sequences_set, 1, __ATOMIC_SEQ_CST);
	is_released = true;
	is_prepared = false;
	has_set_value = false;
}

void
sequences_explain(ErrorData *error)
{
	bool		is_undefined = error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE &&
		(is_raised_by(error, "currval_oid") || is_raised_by(error, "lastval"));

	if (!is_undefined)
		return;
	status_count_refusal(REASON_CURRVAL);
	error->hint = pstrdup("A pooled connection can lose the value at the end of a transaction. RETURNING works here. " SESSION_PORT_HINT);
}
