/* Stand in for cuDNN's backend.

It is assumed that a convolution has two engines. The first needs a workspace for transposed copies of input, weight and result,
unless their channels are last. The second is the slow fallback, and needs none.
*/
#include <cudnn.h>
#include <stdlib.h>
#include <string.h>

#include "null_gpu.h"

#define MOST_DIMENSIONS 8
#define ENGINES 2

/* One type serves for tensors, operations, graphs, engines and plans, which hand on what the convolution needs. */
typedef struct {
    int64_t sizes[MOST_DIMENSIONS];
    int64_t strides[MOST_DIMENSIONS];
    int64_t dimensions;
    cudnnDataType_t type;
    int64_t copied_bytes;
    int are_channels_last;
    int64_t engine;
} Descriptor;

static int64_t bytes_of(Descriptor *tensor) {
    int64_t bytes = tensor->type == CUDNN_DATA_FLOAT ? 4 : 2;
    for (int dimension = 0; dimension < tensor->dimensions; dimension++) bytes *= tensor->sizes[dimension];
    return bytes;
}

static int64_t workspace_of(Descriptor *plan) { return plan->are_channels_last || plan->engine ? 0 : plan->copied_bytes; }

size_t cudnnGetVersion(void) { return CUDNN_VERSION; }

size_t cudnnGetCudartVersion(void) { return 13000; }

cudnnStatus_t cudnnGetProperty(libraryPropertyType type, int *value) {
    int version[] = {[MAJOR_VERSION] = CUDNN_MAJOR, [MINOR_VERSION] = CUDNN_MINOR, [PATCH_LEVEL] = CUDNN_PATCHLEVEL};
    *value = version[type];
    return CUDNN_STATUS_SUCCESS;
}

const char *cudnnGetErrorString(cudnnStatus_t status) { return "CUDNN_STATUS"; }

cudnnStatus_t cudnnBackendCreateDescriptor(cudnnBackendDescriptorType_t kind, void **descriptor) {
    *descriptor = calloc(1, sizeof(Descriptor));
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnBackendDestroyDescriptor(void *descriptor) {
    free(descriptor);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnBackendSetAttribute(
    void *descriptor, cudnnBackendAttributeName_t name, cudnnBackendAttributeType_t type, int64_t count, const void *values
) {
    Descriptor *own = descriptor;
    Descriptor *const *others = values;
    switch (name) {
        case CUDNN_ATTR_TENSOR_DATA_TYPE:
            own->type = *(cudnnDataType_t *)values;
            break;
        case CUDNN_ATTR_TENSOR_DIMENSIONS:
            own->dimensions = count;
            memcpy(own->sizes, values, count * sizeof(int64_t));
            break;
        case CUDNN_ATTR_TENSOR_STRIDES:
            memcpy(own->strides, values, count * sizeof(int64_t));
            break;
        case CUDNN_ATTR_OPERATION_CONVOLUTION_FORWARD_X:
            own->are_channels_last = others[0]->strides[1] == 1;
            own->copied_bytes += bytes_of(others[0]);
            break;
        case CUDNN_ATTR_OPERATION_CONVOLUTION_FORWARD_W:
        case CUDNN_ATTR_OPERATION_CONVOLUTION_FORWARD_Y:
            own->copied_bytes += bytes_of(others[0]);
            break;
        case CUDNN_ATTR_OPERATIONGRAPH_OPS:
        case CUDNN_ATTR_ENGINEHEUR_OPERATION_GRAPH:
        case CUDNN_ATTR_ENGINE_OPERATION_GRAPH:
        case CUDNN_ATTR_ENGINECFG_ENGINE:
        case CUDNN_ATTR_EXECUTION_PLAN_ENGINE_CONFIG:
            *own = *others[0];
            break;
        default:
            break;
    }
    return CUDNN_STATUS_SUCCESS;
}

/* Fill in as many engines as are asked for. Where none are, return how many there are. */
static int64_t list_engines(Descriptor *heuristics, Descriptor **engines, int64_t asked) {
    int64_t count = asked && asked < ENGINES ? asked : ENGINES;
    for (int engine = 0; asked && engine < count; engine++) {
        *engines[engine] = *heuristics;
        engines[engine]->engine = engine;
    }
    return count;
}

cudnnStatus_t cudnnBackendGetAttribute(
    void *descriptor, cudnnBackendAttributeName_t name, cudnnBackendAttributeType_t type, int64_t asked, int64_t *count, void *values
) {
    Descriptor *own = descriptor;
    int64_t found = 1;
    switch (name) {
        case CUDNN_ATTR_ENGINEHEUR_RESULTS:
            found = list_engines(own, values, asked);
            break;
        case CUDNN_ATTR_EXECUTION_PLAN_WORKSPACE_SIZE:
        case CUDNN_ATTR_ENGINECFG_WORKSPACE_SIZE:
            *(int64_t *)values = workspace_of(own);
            break;
        case CUDNN_ATTR_ENGINE_GLOBAL_INDEX:
            *(int64_t *)values = own->engine;
            break;
        case CUDNN_ATTR_OPERATIONGRAPH_ENGINE_GLOBAL_COUNT:
            *(int64_t *)values = ENGINES;
            break;
        case CUDNN_ATTR_ENGINECFG_ENGINE:
            if (values) **(Descriptor **)values = *own;
            break;
        case CUDNN_ATTR_ENGINECFG_SHARED_MEMORY_USED:
            *(int *)values = 0;
            break;
        default:
            found = 0;
    }
    if (count) *count = found;
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnBackendExecute(cudnnHandle_t handle, void *descriptor, void *tensors) {
    Descriptor *plan = descriptor;
    this_process()->launches++;
    this_process()->convolutions += plan->copied_bytes > 0;
    this_process()->fallbacks += plan->engine > 0;
    return CUDNN_STATUS_SUCCESS;
}
