/* Stand in for CUDA's runtime: count memory and copies, and check the grids of launches. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <driver_types.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>

#include "null_gpu.h"

#define VERSION 13000
#define MOST_COPIED (1 << 20) /* bytes; larger tensors have no numbers */
#define PAGE 4096L

/* It stands before the addresses that cudaMalloc returns. */
typedef struct {
    int64_t card;
    int64_t bytes;
} Allocation;

typedef struct {
    dim3 grid;
    dim3 block;
    size_t shared_bytes;
    void *stream;
} Launch;

static __thread int last_error;
static __thread Launch pushed;

/* Devices and errors */

int cudaGetDeviceCount(int *count) {
    *count = start_driver();
    return *count ? cudaSuccess : cudaErrorNoDevice;
}

int cudaGetDevice(int *device) {
    *device = current_device;
    return start_driver() ? cudaSuccess : cudaErrorNoDevice;
}

int cudaSetDevice(int device) {
    if (device >= start_driver()) return last_error = cudaErrorInvalidDevice;
    current_device = device;
    return cudaSuccess;
}

int cudaDriverGetVersion(int *version) {
    *version = VERSION;
    return cudaSuccess;
}

int cudaRuntimeGetVersion(int *version) { return cudaDriverGetVersion(version); }

int cudaPeekAtLastError(void) { return last_error; }

int cudaGetLastError(void) {
    int error = last_error;
    last_error = cudaSuccess;
    return error;
}

const char *cudaGetErrorString(int error) {
    switch (error) {
        case cudaErrorMemoryAllocation: return "out of memory";
        case cudaErrorInvalidConfiguration: return "invalid configuration argument";
        case cudaErrorInvalidDevice: return "invalid device ordinal";
        case cudaErrorNoDevice: return "no CUDA-capable device is detected";
        default: return "unknown error";
    }
}

const char *cudaGetErrorName(int error) { return "cudaError"; }

int cudaDeviceGetAttribute(int *value, int attribute, int device) {
    *value = attribute_of(attribute);
    return cudaSuccess;
}

int cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
    int shared_bytes = attribute_of(cudaDevAttrMaxSharedMemoryPerBlockOptin);
    *properties = (struct cudaDeviceProp){
        .major = machine.major,
        .minor = machine.minor,
        .totalGlobalMem = machine.bytes,
        .pciBusID = card_of(device) + 1,
        .warpSize = 32,
        .multiProcessorCount = 128,
        .maxThreadsPerBlock = 1024,
        .maxThreadsPerMultiProcessor = 2048,
        .maxBlocksPerMultiProcessor = 32,
        .regsPerBlock = 65536,
        .regsPerMultiprocessor = 65536,
        .maxThreadsDim = {1024, 1024, 64},
        .maxGridSize = {INT32_MAX, 65535, 65535},
        .sharedMemPerBlock = 49152,
        .sharedMemPerBlockOptin = shared_bytes,
        .sharedMemPerMultiprocessor = shared_bytes,
        .l2CacheSize = 50 << 20,
        .unifiedAddressing = 1,
    };
    strcpy(properties->name, machine.name);
    write_uuid(card_of(device), (unsigned char *)properties->uuid.bytes);
    return cudaSuccess;
}

static int do_nothing(void) { return 0; }

int cudaGetDriverEntryPointByVersion(const char *name, void **function, int version, int64_t flags, int *status) {
    *function = dlsym(RTLD_DEFAULT, name) ?: (void *)do_nothing;
    if (status) *status = cudaDriverEntryPointSuccess;
    return cudaSuccess;
}

/* Memory */

int cudaMemGetInfo(size_t *free, size_t *total) {
    *free = free_bytes(card_of(current_device));
    *total = machine.bytes;
    return cudaSuccess;
}

int cudaMalloc(Allocation **address, size_t bytes) {
    int card = card_of(current_device);
    if (!take_bytes(card, bytes)) return last_error = cudaErrorMemoryAllocation;
    *address = (Allocation *)reserve_addresses(bytes);
    (*address)[-1] = (Allocation){card, bytes};
    return cudaSuccess;
}

int cudaFree(Allocation *address) {
    if (!address) return cudaSuccess;
    give_back_bytes(address[-1].card, address[-1].bytes);
    munmap(address, address[-1].bytes);
    return cudaSuccess;
}

int cudaMallocHost(char **address, size_t bytes) {
    *address = reserve_addresses(bytes);
    return cudaSuccess;
}

int cudaHostAlloc(char **address, size_t bytes, int flags) { return cudaMallocHost(address, bytes); }

/* Write zeros that take no main memory. */
static void clear(char *start, size_t bytes) {
    char *first_page = (char *)(((uintptr_t)start + PAGE - 1) & ~(PAGE - 1));
    char *last_page = (char *)((uintptr_t)(start + bytes) & ~(PAGE - 1));
    memset(start, 0, first_page - start);
    madvise(first_page, last_page - first_page, MADV_DONTNEED);
    memset(last_page, 0, start + bytes - last_page);
}

int cudaMemcpy(char *target, const char *source, size_t bytes, int kind) {
    if (kind == cudaMemcpyHostToDevice) this_process()->bytes_in += bytes;
    if (kind == cudaMemcpyDeviceToHost) this_process()->bytes_out += bytes;
    if (bytes <= MOST_COPIED) memmove(target, source, bytes);
    else if (kind == cudaMemcpyDeviceToHost) clear(target, bytes);
    return cudaSuccess;
}

int cudaMemcpyAsync(char *target, const char *source, size_t bytes, int kind) { return cudaMemcpy(target, source, bytes, kind); }

int cudaPointerGetAttributes(struct cudaPointerAttributes *attributes) {
    *attributes = (struct cudaPointerAttributes){.type = cudaMemoryTypeUnregistered};
    return cudaSuccess;
}

/* Streams and events. Time is the host's. */

int cudaStreamIsCapturing(void *stream, int *status) {
    *status = cudaStreamCaptureStatusNone;
    return cudaSuccess;
}

int cudaStreamGetCaptureInfo(void *stream, int *status) { return cudaStreamIsCapturing(stream, status); }

int cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
    *least = 0;
    *greatest = -5;
    return cudaSuccess;
}

int cudaEventRecord(struct timespec *event) { return clock_gettime(CLOCK_MONOTONIC, event); }

int cudaEventRecordWithFlags(struct timespec *event) { return cudaEventRecord(event); }

int cudaEventElapsedTime(float *milliseconds, struct timespec *start, struct timespec *end) {
    *milliseconds = (end->tv_sec - start->tv_sec) * 1e3 + (end->tv_nsec - start->tv_nsec) / 1e6;
    return cudaSuccess;
}

/* Launches */

int cudaFuncGetAttributes(struct cudaFuncAttributes *attributes) {
    int built_for = 10 * machine.major + (machine.minor == 9 ? 6 : machine.minor); /* torch has no kernels of its own for sm_89 */
    *attributes = (struct cudaFuncAttributes){.maxThreadsPerBlock = 1024, .numRegs = 32, .ptxVersion = built_for, .binaryVersion = built_for};
    return cudaSuccess;
}

int cudaOccupancyMaxActiveBlocksPerMultiprocessor(int *blocks) {
    *blocks = 2;
    return cudaSuccess;
}

int cudaOccupancyMaxActiveBlocksPerMultiprocessorWithFlags(int *blocks) { return cudaOccupancyMaxActiveBlocksPerMultiprocessor(blocks); }

int cudaLaunchKernel(void *kernel, dim3 grid, dim3 block) {
    int is_empty = !grid.x || !grid.y || !grid.z;
    int is_too_large = grid.x > INT32_MAX || grid.y > 65535 || grid.z > 65535 || block.x * block.y * block.z > 1024;
    this_process()->launches++;
    if (!is_empty && !is_too_large) return cudaSuccess;
    this_process()->bad_grids++;
    return last_error = cudaErrorInvalidConfiguration;
}

int __cudaLaunchKernel(void *kernel, dim3 grid, dim3 block) { return cudaLaunchKernel(kernel, grid, block); }

int cudaLaunchKernelExC(Launch *launch) { return cudaLaunchKernel(NULL, launch->grid, launch->block); }

int cuLaunchKernelEx(Launch *launch) { return cudaLaunchKernelExC(launch); }

void **__cudaRegisterFatBinary(void) {
    static void *handle;
    return &handle;
}

int __cudaGetKernel(void **kernel, void *function) {
    *kernel = function;
    return cudaSuccess;
}

int __cudaPushCallConfiguration(dim3 grid, dim3 block, size_t shared_bytes, void *stream) {
    pushed = (Launch){grid, block, shared_bytes, stream};
    return cudaSuccess;
}

int __cudaPopCallConfiguration(dim3 *grid, dim3 *block, size_t *shared_bytes, void **stream) {
    *grid = pushed.grid;
    *block = pushed.block;
    *shared_bytes = pushed.shared_bytes;
    *stream = pushed.stream;
    return cudaSuccess;
}
