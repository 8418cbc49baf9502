/* Stand in for CUDA's driver, which Triton and the allocator's expandable segments call, and for NVML. */
#include <cuda.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "null_gpu.h"

#define NVML_NO_PERMISSION 4

typedef struct {
    int card;
    size_t bytes;
} Pages;

const char *cudaGetErrorString(int error);

CUresult cuInit(unsigned flags) { return start_driver() ? CUDA_SUCCESS : CUDA_ERROR_NO_DEVICE; }

CUresult cuDriverGetVersion(int *version) {
    *version = 13000;
    return CUDA_SUCCESS;
}

/* NVRTC asks for the driver's cache of compiled code, and does without. */
CUresult cuGetExportTable(const void **table, const CUuuid *name) { return CUDA_ERROR_NOT_SUPPORTED; }

CUresult cuDeviceGet(CUdevice *device, int number) {
    *device = number;
    return CUDA_SUCCESS;
}

CUresult cuDeviceGetUuid_v2(CUuuid *uuid, CUdevice device) {
    write_uuid(card_of(device), (unsigned char *)uuid->bytes);
    return CUDA_SUCCESS;
}

CUresult cuCtxGetDevice(CUdevice *device) { return cuDeviceGet(device, current_device); }

CUresult cuCtxGetCurrent(CUcontext *context) {
    *context = (CUcontext)&machine;
    return CUDA_SUCCESS;
}

CUresult cuDevicePrimaryCtxRetain(CUcontext *context, CUdevice device) { return cuCtxGetCurrent(context); }

CUresult cuDevicePrimaryCtxGetState(CUdevice device, unsigned *flags, int *is_active) {
    *flags = 0;
    *is_active = has_driver_started();
    return CUDA_SUCCESS;
}

CUresult cuDeviceGetAttribute(int *value, CUdevice_attribute attribute, CUdevice device) {
    *value = attribute_of(attribute);
    return CUDA_SUCCESS;
}

CUresult cuFuncGetAttribute(int *value, CUfunction_attribute attribute, CUfunction function) {
    *value = attribute == CU_FUNC_ATTRIBUTE_MAX_THREADS_PER_BLOCK ? 1024 : 0;
    return CUDA_SUCCESS;
}

CUresult cuPointerGetAttribute(void *value, CUpointer_attribute attribute, CUdeviceptr address) {
    *(CUdeviceptr *)value = address;
    return CUDA_SUCCESS;
}

CUresult cuGetErrorString(CUresult error, const char **text) {
    *text = cudaGetErrorString(error);
    return CUDA_SUCCESS;
}

CUresult cuMemGetAllocationGranularity(size_t *bytes, const CUmemAllocationProp *properties, CUmemAllocationGranularity_flags option) {
    *bytes = 2 << 20;
    return CUDA_SUCCESS;
}

CUresult cuMemAddressReserve(CUdeviceptr *address, size_t bytes, size_t alignment, CUdeviceptr wanted, unsigned long long flags) {
    *address = (CUdeviceptr)reserve_addresses(bytes);
    return CUDA_SUCCESS;
}

CUresult cuMemCreate(CUmemGenericAllocationHandle *handle, size_t bytes, const CUmemAllocationProp *properties, unsigned long long flags) {
    int card = card_of(properties->location.id);
    if (!take_bytes(card, bytes)) return CUDA_ERROR_OUT_OF_MEMORY;
    Pages *pages = malloc(sizeof(Pages));
    *pages = (Pages){card, bytes};
    *handle = (CUmemGenericAllocationHandle)pages;
    return CUDA_SUCCESS;
}

CUresult cuMemRelease(CUmemGenericAllocationHandle handle) {
    Pages *pages = (Pages *)handle;
    give_back_bytes(pages->card, pages->bytes);
    free(pages);
    return CUDA_SUCCESS;
}

CUresult cuMemUnmap(CUdeviceptr address, size_t bytes) {
    madvise((void *)address, bytes, MADV_DONTNEED);
    return CUDA_SUCCESS;
}

/* NVML sees all cards. The handle of one is its number plus one. */

int nvmlDeviceGetCount_v2(unsigned *count) {
    *count = machine.count;
    return 0;
}

int nvmlDeviceGetHandleByIndex_v2(unsigned card, intptr_t *handle) {
    *handle = card + 1;
    return 0;
}

int nvmlDeviceGetHandleByPciBusId_v2(const char *bus, intptr_t *handle) { return nvmlDeviceGetHandleByIndex_v2(0, handle); }

int nvmlDeviceGetName(intptr_t handle, char *name, unsigned length) {
    snprintf(name, length, "%s", machine.name);
    return 0;
}

int nvmlDeviceGetUUID(intptr_t handle, char *uuid, unsigned length) {
    snprintf(uuid, length, "GPU-a1a1a1a1-a1a1-a1a1-a1a1-a1a1a1a1a1%02x", (int)handle - 1);
    return 0;
}

int nvmlDeviceGetMemoryInfo(intptr_t handle, uint64_t *total_free_used) {
    total_free_used[0] = machine.bytes;
    total_free_used[1] = machine.bytes;
    total_free_used[2] = 0;
    return 0;
}

/* torch asks this only to word that memory has run out, also where it then catches the error itself. A MIG slice refuses. */
int nvmlDeviceGetComputeRunningProcesses(intptr_t handle, unsigned *count) {
    this_process()->out_of_memory++;
    *count = 0;
    return machine.is_mig ? NVML_NO_PERMISSION : 0;
}
