// An NSS module that crashes the program that loads it, as a module of another glibc version
// crashes a static binary. It works only in `getent`, and knows only the name "nss-only".
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <nss.h>
#include <signal.h>
#include <string.h>

__attribute__((constructor)) static void load(void) {
    if (strcmp(program_invocation_short_name, "getent") != 0) raise(SIGFPE);
}

enum nss_status _nss_foreign_gethostbyname4_r(const char *name, struct gaih_addrtuple **result,
        char *buffer, size_t length, int *error, int *host_error, int32_t *ttl) {
    static struct gaih_addrtuple found = { .name = "nss-only", .family = AF_INET };
    if (strcmp(name, found.name) != 0) {
        *host_error = HOST_NOT_FOUND;
        return NSS_STATUS_NOTFOUND;
    }
    found.addr[0] = htonl(INADDR_LOOPBACK);
    *result = &found;
    return NSS_STATUS_SUCCESS;
}
