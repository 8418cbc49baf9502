/* What the stand-ins for NVIDIA's libraries share: the cards of the machine, and a ledger of what all processes do on them. */
#include <stddef.h>
#include <stdint.h>

#define MOST_CARDS 8

/* `ledger.py` reads the fields in this order. */
typedef struct {
    int64_t pid;
    int64_t launches;
    int64_t bad_grids;
    int64_t convolutions;
    int64_t fallbacks;
    int64_t out_of_memory;
    int64_t bytes_in;
    int64_t bytes_out;
    int64_t used[MOST_CARDS];
} Process;

typedef struct {
    char name[128];
    int major;
    int minor;
    int64_t bytes;
    int count;
    int is_mig;
} Machine;

#pragma GCC visibility push(hidden)
extern Machine machine;
extern __thread int current_device;

/* Start the driver, and return how many cards this process sees. */
int start_driver(void);
int has_driver_started(void);
/* Return the machine's number for one of the devices that this process sees. */
int card_of(int device);
void write_uuid(int card, unsigned char *uuid);
int attribute_of(int attribute);

Process *this_process(void);
int64_t free_bytes(int card);
/* Return whether the card had room. */
int take_bytes(int card, int64_t bytes);
void give_back_bytes(int card, int64_t bytes);
/* Return addresses that take no main memory until they are written. */
char *reserve_addresses(size_t bytes);
#pragma GCC visibility pop
