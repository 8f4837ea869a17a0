// Lists the Swift types that are linked into this executable, including private types.
// The layout of the records is part of Swift's stable ABI: https://github.com/swiftlang/swift/blob/main/docs/ABI/TypeMetadata.rst

#include <stddef.h>
#include <stdint.h>

// The linker defines the bounds of this section. Each record is an offset from itself to a type's descriptor.
extern const int32_t __start_swift5_type_metadata[], __stop_swift5_type_metadata[];

struct type_descriptor {
    uint32_t flags;
    int32_t parent, name, accessor;
};

struct metadata_response {
    const void *metadata;
    size_t state;
};

typedef __attribute__((swiftcall)) struct metadata_response (*metadata_accessor)(size_t request);

static inline size_t type_record_count(void) {
    return (size_t)(__stop_swift5_type_metadata - __start_swift5_type_metadata);
}

/// Returns the metadata of a struct or an enum. Returns NULL for a class, and for a generic type, which has no size of its own.
static inline const void *value_type_metadata(size_t index) {
    enum { reference_mask = 3, kind_mask = 0x1f, struct_kind = 17, enum_kind = 18, generic_flag = 0x80 };
    const int32_t *record = __start_swift5_type_metadata + index;
    if (*record == 0 || (*record & reference_mask) != 0) return NULL;
    const struct type_descriptor *type = (const void *)((const char *)record + *record);
    uint32_t kind = type->flags & kind_mask;
    if ((kind != struct_kind && kind != enum_kind) || (type->flags & generic_flag) || type->accessor == 0) return NULL;
    return ((metadata_accessor)((const char *)&type->accessor + type->accessor))(0).metadata;
}
