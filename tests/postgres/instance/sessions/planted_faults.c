/* Faults that test_sanitizers.py compiles into the session module, to prove that the sanitizers report them. */
#include "postgres.h"

#include "tcop/utility.h"

static volatile int result;

static void
on_utility(PlannedStmt *plan, const char *text, bool read_only, ProcessUtilityContext context, ParamListInfo parameters,
		   QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	Node	   *statement = plan->utilityStmt;

	standard_ProcessUtility(plan, text, read_only, context, parameters, environment, receiver, completion);

	/* A procedure that rolls back has freed the statement. */
	if (strstr(text, "/* use after free */"))
		result = nodeTag(statement);
	if (strstr(text, "/* shift by the length of this text */"))
		result = 1 << strlen(text);
}

__attribute__((constructor)) static void
plant(void)
{
	ProcessUtility_hook = on_utility;
}
