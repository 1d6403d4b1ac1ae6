#include "state.h"

#include <stdint.h>
#include <string.h>

#define HEADER_BYTES 6			/* the length in two bytes, and the checksum in four */

_Static_assert((HEADER_BYTES + STATE_BYTES) * 8 <= PIECES * PIECE_CHARS * 5, "the pieces must hold the largest state");

/* Advance to the entry that starts at entry->end. Return false at the end, and at an incomplete entry. */
bool
state_next(const State *state, Entry *entry)
{
	const char *start = state->bytes + entry->end;
	const char *limit = state->bytes + state->length;
	const char *name_end = limit - start > 1 ? memchr(start + 1, '\0', limit - start - 1) : NULL;
	const char *value_end = name_end ? memchr(name_end + 1, '\0', limit - name_end - 1) : NULL;

	if (value_end == NULL)
		return false;
	entry->kind = *start;
	entry->name = start + 1;
	entry->value = name_end + 1;
	entry->end = value_end + 1 - state->bytes;
	return true;
}

static int
compare(const Entry *entry, char kind, const char *name)
{
	return entry->kind != kind ? entry->kind - kind : strcmp(entry->name, name);
}

const char *
state_get(const State *state, char kind, const char *name)
{
	foreach_entry(entry, state)
		if (compare(&entry, kind, name) == 0)
			return entry.value;
	return NULL;
}

/* The settings precede the other entries. */
int
state_settings_length(const State *state)
{
	int			length = 0;

	foreach_setting(entry, state)
		length = entry.end;
	return length;
}

/* Add or replace an entry, or remove it if the value is NULL. Return false, and change nothing, if it does not fit. */
bool
state_put(State *state, char kind, const char *name, const char *value)
{
	size_t		size = value ? 1 + strlen(name) + 1 + strlen(value) + 1 : 0;
	int			start = 0;
	int			end = 0;

	foreach_entry(entry, state)
	{
		int			order = compare(&entry, kind, name);

		if (order < 0)
			start = entry.end;
		if (order <= 0)
			end = entry.end;
	}
	if (state->length - (end - start) + size > STATE_BYTES)
		return false;
	memmove(state->bytes + start + size, state->bytes + end, state->length - end);
	state->length += (int) size - (end - start);
	if (value)
	{
		state->bytes[start] = kind;
		strcpy(state->bytes + start + 1, name);
		strcpy(state->bytes + start + 1 + strlen(name) + 1, value);
	}
	return true;
}

static void
write_header(const State *state, unsigned char *header)
{
	uint32_t	hash = 2166136261u; /* FNV-1a */

	for (int i = 0; i < state->length; i++)
		hash = (hash ^ (unsigned char) state->bytes[i]) * 16777619u;
	header[0] = state->length >> 8;
	header[1] = state->length & 0xff;
	for (int i = 2; i < HEADER_BYTES; i++, hash >>= 8)
		header[i] = hash & 0xff;
}

/* Write the state in base 32, and return the number of pieces that it needs. */
int
state_encode(const State *state, Piece *pieces)
{
	unsigned char bytes[HEADER_BYTES + STATE_BYTES + 1];
	int			size = HEADER_BYTES + state->length;
	int			chars = (size * 8 + 4) / 5;

	write_header(state, bytes);
	memcpy(bytes + HEADER_BYTES, state->bytes, state->length);
	bytes[size] = 0;
	for (int i = 0; i < PIECES; i++)
		strcpy(pieces[i], UNUSED_PIECE);
	for (int i = 0; i < chars; i++)
	{
		int			bit = i * 5;
		int			window = bytes[bit / 8] << 8 | bytes[bit / 8 + 1];
		char	   *place = &pieces[i / PIECE_CHARS][i % PIECE_CHARS];

		place[0] = ALPHABET[window >> (11 - bit % 8) & 31];
		place[1] = '\0';
	}
	return (chars + PIECE_CHARS - 1) / PIECE_CHARS;
}

static bool
read_bytes(Piece *pieces, unsigned char *bytes, int size)
{
	unsigned	window = 0;
	int			bits = 0;

	for (int i = 0, done = 0; done < size; i++)
	{
		char		letter = pieces[i / PIECE_CHARS][i % PIECE_CHARS];
		const char *digit = letter ? strchr(ALPHABET, letter) : NULL;

		if (digit == NULL)
			return false;
		window = (window << 5 | (digit - ALPHABET)) & 0xffff;
		bits += 5;
		if (bits >= 8)
		{
			bits -= 8;
			bytes[done++] = window >> bits & 0xff;
		}
	}
	return true;
}

static bool
is_well_formed(const State *state)
{
	Entry		last = {STARTUP, "", "", 0};

	foreach_entry(entry, state)
	{
		bool		has_known_kind = entry.kind == STARTUP || entry.kind == SESSION || entry.kind == SEQUENCE_VALUE;

		if (!has_known_kind || entry.name[0] == '\0' || compare(&entry, last.kind, last.name) <= 0)
			return false;
		last = entry;
	}
	return last.end == state->length;
}

/* A client can send any pieces. Those after the state's end are ignored. */
bool
state_decode(Piece *pieces, State *state)
{
	unsigned char bytes[HEADER_BYTES + STATE_BYTES];
	unsigned char header[HEADER_BYTES];
	int			length;

	if (!read_bytes(pieces, bytes, HEADER_BYTES))
		return false;
	length = bytes[0] << 8 | bytes[1];
	if (length > STATE_BYTES || !read_bytes(pieces, bytes, HEADER_BYTES + length))
		return false;
	state->length = length;
	memcpy(state->bytes, bytes + HEADER_BYTES, length);
	write_header(state, header);
	return memcmp(header, bytes, HEADER_BYTES) == 0 && is_well_formed(state);
}
