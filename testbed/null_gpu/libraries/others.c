/* Stand in for cuBLAS, and for all functions that only make a handle. */
#include <stdlib.h>

#include "null_gpu.h"

#define MAKES_HANDLE(name)         \
    int name(void **handle) {      \
        *handle = calloc(1, 256);  \
        return 0;                  \
    }

#define LAUNCHES(name)              \
    int name(void) {                \
        this_process()->launches++; \
        return 0;                   \
    }

MAKES_HANDLE(cudaStreamCreateWithPriority)
MAKES_HANDLE(cudaStreamCreateWithFlags)
MAKES_HANDLE(cudaEventCreateWithFlags)
MAKES_HANDLE(cuModuleLoadData)
MAKES_HANDLE(cuModuleGetFunction)
MAKES_HANDLE(cublasCreate_v2)
MAKES_HANDLE(cublasLtCreate)
MAKES_HANDLE(cudnnCreate)
MAKES_HANDLE(cusolverDnCreate)
LAUNCHES(cublasLtMatmul)
LAUNCHES(cublasGemmEx)
LAUNCHES(cublasGemmStridedBatchedEx)
LAUNCHES(cublasSgemm_v2)
LAUNCHES(cublasSgemmStridedBatched)

int cublasLtMatmulAlgoGetHeuristic(
    void *handle, void *operation, void *a, void *b, void *c, void *d, void *preference, int asked, void *algorithms, int *found
) {
    *found = 1;
    return 0;
}
