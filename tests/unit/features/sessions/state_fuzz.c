/* Give the session module's state random entries and damaged pieces. Built with the sanitizers by test_state.py. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "state.h"

#define NAMES 12
#define KINDS 3

static char *values[KINDS][NAMES];	/* the model */
static const char kinds[] = {STARTUP, SESSION, SEQUENCE_VALUE};

static char *
random_text(void)
{
	int			length = rand() % 4 ? rand() % 20 : rand() % 3300;
	char	   *text = calloc(length + 1, 1);

	for (int i = 0; i < length; i++)
		text[i] = 1 + rand() % 255;
	return text;
}

static void
change(State *state)
{
	int			kind = rand() % KINDS;
	int			number = rand() % NAMES;
	char	   *value = rand() % 3 ? random_text() : NULL;
	char		name[20];

	sprintf(name, "app.%d", number);
	if (state_put(state, kinds[kind], name, value))
	{
		free(values[kind][number]);
		values[kind][number] = value;
	}
	else
	{
		assert(state->length + strlen(name) + strlen(value) + 3 > STATE_BYTES);
		free(value);
	}
}

static void
check(const State *state)
{
	for (int i = 0; i < KINDS * NAMES; i++)
	{
		const char *expected = values[i % KINDS][i / KINDS];
		const char *found;
		char		name[20];

		sprintf(name, "app.%d", i / KINDS);
		found = state_get(state, kinds[i % KINDS], name);
		assert(expected ? found && strcmp(found, expected) == 0 : found == NULL);
	}
}

static bool
equal(const State *one, const State *other)
{
	return one->length == other->length && memcmp(one->bytes, other->bytes, one->length) == 0;
}

/* A client can compute a right checksum for any bytes. */
static void
forge(Piece *pieces, State *decoded)
{
	State	   *forged = malloc(sizeof(State));

	forged->length = rand() % 2 ? rand() % 12 : rand() % (STATE_BYTES + 1);
	for (int i = 0; i < forged->length; i++)
		forged->bytes[i] = "\0\0\0cstva\377"[rand() % 9];
	state_encode(forged, pieces);
	if (state_decode(pieces, decoded))
	{
		assert(equal(forged, decoded));
		foreach_entry(entry, decoded)
			assert(*entry.name && state_get(decoded, entry.kind, entry.name) == entry.value);
	}
	free(forged);
}

int
main(int count, char **arguments)
{
	State	   *state = calloc(1, sizeof(State));
	State	   *decoded = malloc(sizeof(State));
	Piece	   *pieces = calloc(PIECES, sizeof(Piece));
	int			rejected = 0;

	srand(atoi(arguments[1]));
	for (int round = 0; round < 3000; round++)
	{
		int			used;

		change(state);
		check(state);
		used = state_encode(state, pieces);
		for (int i = 0; i < PIECES; i++)
			assert(i < used ? strspn(pieces[i], ALPHABET) == strlen(pieces[i]) : strcmp(pieces[i], UNUSED_PIECE) == 0);
		assert(state_decode(pieces, decoded) && equal(state, decoded));

		pieces[rand() % used][rand() % PIECE_CHARS] = rand() % 2 ? ALPHABET[rand() % 32] : rand() % 256;
		if (state_decode(pieces, decoded))
			assert(equal(state, decoded));
		else
			rejected++;
		forge(pieces, decoded);
	}
	printf("%d\n", rejected);
	return 0;
}
