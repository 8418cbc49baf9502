/* NULL_CARD -> the machine's cards, those that a process sees, and the memory that all processes have taken of them */
#define _GNU_SOURCE
#include <cuda.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "null_gpu.h"

#define MOST_PROCESSES 1024
#define CONTEXT_BYTES (450LL << 20) /* that the driver takes of a card for each process */
#define ALIGNMENT (2L << 20)
#define MAIN_MEMORY (1LL << 40)

typedef struct {
    int64_t count;
    int64_t peaks[MOST_CARDS];
    Process processes[MOST_PROCESSES];
} Ledger;

Machine machine;
__thread int current_device;

static Ledger *ledger;
static Process *own;
static int visible[MOST_CARDS];
static int visible_count;
static pthread_once_t started = PTHREAD_ONCE_INIT;

__attribute__((constructor)) static void read_machine(void) {
    const char *text = getenv("NULL_CARD") ?: "";
    sscanf(text, "%127[^;];%d;%d;%ld;%d;%d", machine.name, &machine.major, &machine.minor, &machine.bytes, &machine.count, &machine.is_mig);
}

static void open_ledger(void) {
    int file = open(getenv("NULL_CARD_LEDGER") ?: "", O_RDWR | O_CREAT, 0600);
    if (file < 0 || ftruncate(file, sizeof(Ledger))) {
        perror("the null card cannot open NULL_CARD_LEDGER");
        abort();
    }
    ledger = mmap(NULL, sizeof(Ledger), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    own = &ledger->processes[__sync_fetch_and_add(&ledger->count, 1) % MOST_PROCESSES];
    own->pid = getpid();
}

/* A name is a number, or a UUID, whose last digit is the number. */
static int card_named(const char *name) {
    int is_uuid = !strncmp(name, "GPU-", 4) || !strncmp(name, "MIG-", 4);
    return atoi(is_uuid ? name + strlen(name) - 1 : name);
}

/* As the real driver does, read CUDA_VISIBLE_DEVICES only once, and stop at the first card that does not exist. */
static void find_visible_cards(void) {
    char *names = strdup(getenv("CUDA_VISIBLE_DEVICES") ?: "0,1,2,3,4,5,6,7");
    char *rest;
    for (char *name = strtok_r(names, ",", &rest); name && visible_count < MOST_CARDS; name = strtok_r(NULL, ",", &rest)) {
        int card = card_named(name);
        if (card < 0 || card >= machine.count) break;
        visible[visible_count++] = card;
    }
    free(names);
}

static void start(void) {
    find_visible_cards();
    open_ledger();
}

int start_driver(void) {
    pthread_once(&started, start);
    return visible_count;
}

int has_driver_started(void) { return own != NULL; }

int card_of(int device) {
    start_driver();
    return visible[device];
}

Process *this_process(void) {
    start_driver();
    return own;
}

void write_uuid(int card, unsigned char *uuid) {
    memset(uuid, 0xa1, 15);
    uuid[15] = card;
}

int attribute_of(int attribute) {
    int has_most_shared_memory = machine.major == 9 || machine.major == 10;
    int is_a100 = machine.major == 8 && machine.minor == 0;
    switch (attribute) {
        case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_BLOCK: return 1024;
        case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_X: return INT32_MAX;
        case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_Y:
        case CU_DEVICE_ATTRIBUTE_MAX_GRID_DIM_Z: return 65535;
        case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK: return 49152;
        case CU_DEVICE_ATTRIBUTE_WARP_SIZE: return 32;
        case CU_DEVICE_ATTRIBUTE_MAX_REGISTERS_PER_BLOCK: return 65536;
        case CU_DEVICE_ATTRIBUTE_MULTIPROCESSOR_COUNT: return 128;
        case CU_DEVICE_ATTRIBUTE_MAX_THREADS_PER_MULTIPROCESSOR: return 2048;
        case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MAJOR: return machine.major;
        case CU_DEVICE_ATTRIBUTE_COMPUTE_CAPABILITY_MINOR: return machine.minor;
        case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_MULTIPROCESSOR:
        case CU_DEVICE_ATTRIBUTE_MAX_SHARED_MEMORY_PER_BLOCK_OPTIN:
            if (machine.major < 8) return 65536;
            if (is_a100) return 166912;
            return has_most_shared_memory ? 232448 : 101376;
        case CU_DEVICE_ATTRIBUTE_HANDLE_TYPE_FABRIC_SUPPORTED: return 0;
        default: return 1;
    }
}

int64_t free_bytes(int card) {
    if (!this_process()->used[card]) own->used[card] = CONTEXT_BYTES;
    int64_t left = machine.bytes;
    for (int number = 0; number < ledger->count && number < MOST_PROCESSES; number++) {
        Process *process = &ledger->processes[number];
        if (process->used[card] && !kill(process->pid, 0)) left -= process->used[card];
    }
    return left;
}

int take_bytes(int card, int64_t bytes) {
    int64_t left = free_bytes(card) - bytes;
    if (left < 0) return 0;
    __sync_fetch_and_add(&own->used[card], bytes);
    if (machine.bytes - left > ledger->peaks[card]) ledger->peaks[card] = machine.bytes - left;
    return 1;
}

void give_back_bytes(int card, int64_t bytes) { __sync_fetch_and_sub(&own->used[card], bytes); }

char *reserve_addresses(size_t bytes) {
    char *start = mmap(NULL, bytes + 2 * ALIGNMENT, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    return (char *)(((uintptr_t)start + ALIGNMENT) & ~(ALIGNMENT - 1));
}

/* The machine has the main memory that goes with such cards. Weights without numbers take none of it. */
long sysconf(int name) {
    long (*real)(int) = dlsym(RTLD_NEXT, "sysconf");
    return name == _SC_PHYS_PAGES ? MAIN_MEMORY / real(_SC_PAGESIZE) : real(name);
}
