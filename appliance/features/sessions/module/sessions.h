/* The session module makes transaction pooling safe for clients with session state. See docs/internals/sessions.md. */
#ifndef APPLIANCE_SESSIONS_H
#define APPLIANCE_SESSIONS_H

#include "postgres.h"

/* libpq/libpq.h would include the headers of these libraries, which a host may lack. The module uses neither. */
#undef ENABLE_GSS
#undef USE_OPENSSL

#include "access/htup.h"
#include "access/xact.h"
#include "executor/execdesc.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"
#include "utils/guc.h"
#include "utils/plancache.h"

#include "state.h"

#define STATUS_PARAMETER "appliance.session_module"
#define SESSION_PORT_HINT "Use the session port of the router, or a direct connection."
#define MOST_BACKENDS (1 << 18) /* PostgreSQL's own limit */
#define MOST_TALLIES 4096

typedef enum PoolMode
{
	DIRECT,						/* no pooler has marked the connection, or its session has begun */
	DEDICATED,					/* the session port: only the start-up parameters are handled */
	PINNING,
	REFUSING
} PoolMode;

/* Why a client keeps its server connection, or gets an error. */
typedef enum Reason
{
	NO_REASON,
	REASON_LISTEN,
	REASON_ADVISORY_LOCK,
	REASON_TEMPORARY_OBJECT,
	REASON_HELD_CURSOR,
	REASON_PREPARE,
	REASON_LOAD,
	REASON_SETTING,
	REASON_HIDDEN_STATE,
	REASON_UNNAMED_STATEMENT,
	REASON_CURRVAL,				/* these two never pin */
	REASON_POOL_FULL,
	REASONS
} Reason;

/* A backend that a client keeps. The entry counts only while PostgreSQL's process of that number has this pid. */
typedef struct Holder
{
	int			pid;
	Reason		reason;			/* NO_REASON on the session port */
	int			drained_pid;	/* the node has asked to drain this backend alone */
	int			counted_pid;	/* it counts against the limits, from before its first pin; see limits.c */
	uint32		pool;
	TimestampTz counted_at;
} Holder;

/* The counts for one role in one database. */
typedef struct Tally
{
	uint64		key;			/* 0: unused, as all later ones are */
	uint32		refused[REASONS];
	uint32		sequence_reports;
	bool		reads_sequences;
} Tally;

/* All processes of the server map this. It has no locks. */
typedef struct Shared
{
	int64		drain_until_ms;
	uint32		server;			/* differs between members, and between starts */
	uint32		sequences_set;
	Tally		tallies[MOST_TALLIES];
	Holder		holders[MOST_BACKENDS];
} Shared;

/* The settings that cannot be carried have their names in `kept`. */
typedef struct Session
{
	State		carried;
	State		kept;
} Session;

extern PoolMode mode;
extern Shared *shared;

/* caches.c */
extern void caches_start(void);
extern void caches_outdate(void);
extern void caches_note_setting(const char *name);
extern void caches_note_function(HeapTuple function, bool is_called);
extern void caches_note_new_function(Oid function);
extern void caches_release(void);

/* carrier.c */
extern const Session *const client_session;
extern void carrier_add_startup_parameter(const char *name);
extern void carrier_start(void);
extern bool carrier_receive(PlannedStmt *plan, const char *text);
extern void carrier_note_statement(void);
extern void carrier_before_commit(void);
extern void carrier_after_transaction(bool committed);
extern bool carrier_answers_pooler(void);
extern void carrier_report(bool pins);
extern void carrier_mask(const char *text);
extern bool carrier_put(char kind, const char *name, const char *value);
extern void carrier_remove_all(char kind);

/* drain.c */
extern void drain_start(void);
extern void drain_order(const char *milliseconds);
extern void drain_order_backends(const char *pids);
extern void drain_note_statement(void);
extern void drain_note_shared(void);
extern void drain_note_held(Reason reason, bool expects_more);
extern void drain_explain(ErrorData *error);

/* functions.c */
extern void functions_start(void);
extern void functions_check_builtin(Oid function);
extern void functions_check_block(DoStmt *block);

/* limits.c */
extern void limits_set_pool(const char *name, int size);
extern bool limits_enter(void);
extern void limits_admit(Reason reason, int level);

/* losses.c */
extern void losses_receive(const char *piece);
extern const char *losses_marks(void);
extern void losses_check(void);
extern void losses_note_query(QueryDesc *query);
extern void losses_note_utility(Node *statement);
extern void losses_note_new_relation(Oid relation);
extern void losses_before_commit(void);
extern bool losses_need_report(void);

/* pins.c */
extern void pins_start(void);
extern void pins_admit(Reason reason);
extern void pins_hold(Reason reason);
extern void pins_hold_during(CachedPlanSource *source);
extern void pins_check_statement(Node *statement);
extern void pins_before_commit(void);
extern void pins_after_transaction(bool committed);
extern Reason pins_reason(void);

/* sequences.c */
extern void sequences_before_statement(void);
extern void sequences_before_use(bool is_read);
extern void sequences_release(void);
extern void sequences_explain(ErrorData *error);

/* settings.c */
extern List *settings_changed(void);
extern List *settings_from_login(void);
extern const char *settings_value(const char *name);
extern bool settings_are_tracked(const char *name);
extern void settings_stop_reports(const char *name);
extern void settings_read_startup(List *changed, const State *login_defaults, State *state);
extern void settings_make_default(const State *state);
extern void settings_apply(const State *old, State *state, List *changed);
extern void settings_record(List *changed, Session *session, bool may_refuse);
extern void settings_after_reset(const State *state, VariableSetStmt *statement);
extern void settings_warn(void);

/* statements.c */
extern bool pooler_shares_statements;
extern void statements_start(void);
extern void statements_drop_plans(void);
extern void statements_after_parse(void);
extern void unnamed_after_error(void);
extern bool unnamed_awaits_bind(void);
extern void unnamed_release(void);
extern void unnamed_explain(ErrorData *error);

/* status.c */
extern const char *const reason_names[REASONS];
extern Tally *status_tally(void);
extern void status_count_refusal(Reason reason);
extern Holder *own_holder;
extern void status_start(void);
extern void status_hold(Reason reason);
extern void status_release(void);
extern int	status_holder_pid(int number);
extern void status_define(bool for_node);

/* wire.c */
extern void wire_start(void);
extern void wire_note_statement(void);
extern void wire_send_parameter(const char *name, const char *value);

static inline bool
is_pooled(void)
{
	return mode == PINNING || mode == REFUSING;
}

static inline bool
sets(Node *statement, const char *parameter)
{
	const char *name = IsA(statement, VariableSetStmt) ? ((VariableSetStmt *) statement)->name : NULL;

	return name && pg_strcasecmp(name, parameter) == 0;
}

static inline bool
is_raised_by(ErrorData *error, const char *function)
{
	return error->funcname && strcmp(error->funcname, function) == 0;
}

#endif
