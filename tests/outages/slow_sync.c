/* Makes each fsync and fdatasync of a process take 70 to 120 ms longer while the file SLOW_SYNC_FILE exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int slowly(long call, int descriptor) {
  const char *file = getenv("SLOW_SYNC_FILE");

  if (file != NULL && access(file, F_OK) == 0)
    usleep(70000 + random() % 50000);
  return syscall(call, descriptor);
}

int fsync(int descriptor) { return slowly(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return slowly(SYS_fdatasync, descriptor); }
