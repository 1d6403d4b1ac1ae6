/*
 * Watch the messages that the server sends, and pin a client to its server connection.
 *
 * PgBouncer releases a server connection only if an idle ReadyForQuery was the last message that it read. With one more
 * message directly after it, the client keeps the connection. PgBouncer does not promise that, so carrier.c checks it.
 */
#include "sessions.h"

#include "libpq/libpq.h"
#include "libpq/pqformat.h"

#define PIN_PARAMETER "appliance.pinned"
#define READY_IDLE "I"
#define PGJDBC "PostgreSQL JDBC Driver"	/* its default application_name */

/*
 * Short messages after this many bytes still arrive in one TCP segment, and in one read of PgBouncer. A pin needs that.
 * Before 1.26, PgBouncer also fails or stalls if a report is split.
 */
#define FLUSH_BYTES 1000
#define HEADER_BYTES 5

/* The fields of a NoticeResponse. The string's own NUL ends the list. */
static const char listen_notice[] = "SDEBUG\0VDEBUG\0C00000\0Mthis client keeps its server connection while it listens\0";
static const char pin_notice[] = "SDEBUG\0VDEBUG\0C00000\0Mthis client keeps its server connection\0";

static const PQcommMethods *socket_methods;
static PQcommMethods watching_methods;
static size_t unflushed_bytes;
static Reason pinned_for;
static bool has_listened;		/* since it was pinned */
static bool has_client;			/* a session's connect_query has been answered */

static int
on_flush(void)
{
	unflushed_bytes = 0;
	return socket_methods->flush();
}

static int
put(char type, const char *body, size_t length)
{
	unflushed_bytes += HEADER_BYTES + length;
	return socket_methods->putmessage(type, body, length);
}

static void
begin_segment_if_full(void)
{
	if (unflushed_bytes > FLUSH_BYTES)
		pq_flush();
}

static void
put_parameter(const char *name, const char *value)
{
	StringInfoData message;

	pq_beginmessage(&message, 'S');
	pq_sendstring(&message, name);
	pq_sendstring(&message, value);
	pq_endmessage(&message);
}

void
wire_send_parameter(const char *name, const char *value)
{
	begin_segment_if_full();
	put_parameter(name, value);
}

/* Remove all that the next client must not find. */
static int
release(void)
{
	unnamed_release();
	sequences_release();
	caches_release();
	drain_note_shared();
	if (pinned_for != NO_REASON)
		wire_send_parameter(PIN_PARAMETER, "");
	pinned_for = NO_REASON;
	has_listened = false;
	carrier_report(false);
	return put('Z', READY_IDLE, 1);
}

static int
pin(Reason reason)
{
	int			result;

	pinned_for = reason;
	has_listened |= reason == REASON_LISTEN;
	carrier_report(true);
	begin_segment_if_full();
	result = put('Z', READY_IDLE, 1);

	/* PgJDBC's getNotifications() rejects a ParameterStatus. But it keeps each notice as a warning, and psql prints it. */
	if (reason == REASON_LISTEN)
		put('N', listen_notice, sizeof(listen_notice));
	else if (strcmp(application_name, PGJDBC) == 0 && (has_listened || reason != REASON_PREPARE))
		put('N', pin_notice, sizeof(pin_notice));
	else
		put_parameter(PIN_PARAMETER, reason_names[reason]);
	drain_note_held(reason, reason == REASON_UNNAMED_STATEMENT);
	return result;
}

static int
become_idle_in_pool(void)
{
	Reason		reason;

	if (carrier_answers_pooler())	/* PgBouncer would wait for another ReadyForQuery */
		return release();
	losses_check();
	settings_warn();
	reason = pins_reason();
	return reason == NO_REASON ? release() : pin(reason);
}

static int
become_idle_in_session(void)
{
	bool		is_handover = mode == DEDICATED && carrier_answers_pooler();
	int			result;

	if (mode == DEDICATED && has_client)
		mode = DIRECT;
	else if (mode == DEDICATED)
		carrier_report(false);
	result = put('Z', READY_IDLE, 1);
	if (has_client)
		drain_note_held(NO_REASON, is_handover);
	has_client = true;
	return result;
}

/* A session counts from the start of its first statement. */
void
wire_note_statement(void)
{
	losses_check();
	drain_note_statement();
	if (has_client)
		status_hold(NO_REASON);
}

static int
on_message(char type, const char *body, size_t length)
{
	if (type == 'Z' && body[0] == 'I')
		return is_pooled() ? become_idle_in_pool() : become_idle_in_session();
	if (is_pooled() && type == '1') /* ParseComplete */
		statements_after_parse();
	if (is_pooled() && type == 'E') /* ErrorResponse */
		unnamed_after_error();
	return put(type, body, length);
}

void
wire_start(void)
{
	socket_methods = PqCommMethods;
	watching_methods = *socket_methods;
	watching_methods.putmessage = on_message;
	watching_methods.flush = on_flush;
	PqCommMethods = &watching_methods;
}
