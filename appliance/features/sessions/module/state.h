/*
 * A client's settings and other small facts, and their form as short parameters that PgBouncer keeps for each client.
 *
 * This part does not use PostgreSQL, so that the tests can run it under the sanitizers.
 */
#ifndef APPLIANCE_STATE_H
#define APPLIANCE_STATE_H

#include <stdbool.h>

#define STATE_BYTES 3072
#define PIECES 42
#define PIECE_CHARS 120			/* PgBouncer silently skips a value that needs 128 bytes when quoted */
#define UNUSED_PIECE "-"
#define ALPHABET "0123456789abcdefghijklmnopqrstuv"	/* PgBouncer compares values without regard to case */

#define STARTUP 'c'				/* the client sent the value when it connected, and RESET returns to it */
#define SESSION 's'
#define SEQUENCE_VALUE 'v'		/* see sequences.c */

/* Entries of the form: kind, name, NUL, value, NUL. They are sorted, so equal settings have equal pieces. */
typedef struct State
{
	int			length;
	char		bytes[STATE_BYTES];
} State;

typedef struct Entry
{
	char		kind;
	const char *name;
	const char *value;
	int			end;			/* the offset of the next entry */
} Entry;

typedef char Piece[PIECE_CHARS + 1];

#define foreach_entry(entry, state) for (Entry entry = {0}; state_next(state, &entry);)
#define foreach_setting(entry, state) for (Entry entry = {0}; state_next(state, &entry) && entry.kind <= SESSION;)

extern bool state_next(const State *state, Entry *entry);
extern const char *state_get(const State *state, char kind, const char *name);
extern int	state_settings_length(const State *state);
extern bool state_put(State *state, char kind, const char *name, const char *value);
extern int	state_encode(const State *state, Piece *pieces);
extern bool state_decode(Piece *pieces, State *state);

#endif
