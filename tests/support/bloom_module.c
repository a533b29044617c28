/* A Redis module that keeps filters of one layer under the type name of RedisBloom, so that real
 * servers load, compress and replicate them. It can neither create nor search a filter.
 *
 * BF.ADD only counts, so that a follower's copy differs. Declarations are those of redismodule.h.
 */
#include <stdint.h>
#include <stdlib.h>

typedef struct {
    uint64_t version;
    void *load, *save, *rewrite, *memory, *digest, *free;
} Methods;
typedef struct {
    uint64_t number;
    double fraction;
    char *string;
    size_t size;
} Field;

#define FUNCTIONS(X)                                                                 \
    X(void, SetModuleAttribs, void *, const char *, int, int)                        \
    X(int, CreateCommand, void *, const char *, void *, const char *, int, int, int) \
    X(void *, CreateDataType, void *, const char *, int, Methods *)                  \
    X(void, AutoMemory, void *)                                                      \
    X(void *, OpenKey, void *, void *, int)                                          \
    X(void *, ModuleTypeGetValue, void *)                                            \
    X(int, ReplicateVerbatim, void *)                                                \
    X(int, ReplyWithLongLong, void *, long long)                                     \
    X(void, SaveUnsigned, void *, uint64_t)                                          \
    X(uint64_t, LoadUnsigned, void *)                                                \
    X(void, SaveDouble, void *, double)                                              \
    X(double, LoadDouble, void *)                                                    \
    X(void, SaveStringBuffer, void *, const char *, size_t)                          \
    X(char *, LoadStringBuffer, void *, size_t *)
#define DECLARE(result, name, ...) static result (*name)(__VA_ARGS__);
#define LOOK_UP(result, name, ...) look_up("RedisModule_" #name, &name);
FUNCTIONS(DECLARE)

static const char LAYOUT[] = "uuuu" "ududuusu";
enum { COUNT = 0, LAYER_COUNT = 11, WRITE = 2 };

static void *load(void *file, int encoding) {
    Field *fields = calloc(sizeof LAYOUT, sizeof(Field));
    for (int at = 0; LAYOUT[at]; at++) {
        if (LAYOUT[at] == 'u') fields[at].number = LoadUnsigned(file);
        if (LAYOUT[at] == 'd') fields[at].fraction = LoadDouble(file);
        if (LAYOUT[at] == 's') fields[at].string = LoadStringBuffer(file, &fields[at].size);
    }
    return fields;
}

static void save(void *file, Field *fields) {
    for (int at = 0; LAYOUT[at]; at++) {
        if (LAYOUT[at] == 'u') SaveUnsigned(file, fields[at].number);
        if (LAYOUT[at] == 'd') SaveDouble(file, fields[at].fraction);
        if (LAYOUT[at] == 's') SaveStringBuffer(file, fields[at].string, fields[at].size);
    }
}

static int add(void *context, void **words, int count) {
    AutoMemory(context);
    Field *fields = ModuleTypeGetValue(OpenKey(context, words[1], WRITE));
    fields[COUNT].number++;
    fields[LAYER_COUNT].number++;
    ReplicateVerbatim(context);
    return ReplyWithLongLong(context, 1);
}

int RedisModule_OnLoad(void *context, void **arguments, int count) {
    int (*look_up)(const char *, void *) = *(void **)context;
    FUNCTIONS(LOOK_UP)
    SetModuleAttribs(context, "bf", 20800, 1);
    Methods methods = {.version = 1, .load = load, .save = save, .free = free};
    CreateDataType(context, "MBbloom--", 4, &methods);
    CreateCommand(context, "bf.add", add, "write", 1, 1, 1);
    return 0;
}
