/* A Redis module that stores values under the type names of RedisJSON and RediSearch, so that real
 * servers write and load the RDB files, payloads and replication streams of those modules.
 *
 * A document is its text, which is not parsed; paths are ignored. The argument of the module is
 * the encoding: 3 is text, and 4 stands for a binary one. Declarations are those of redismodule.h.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef int Command(void *context, void **words, int count);
typedef struct {
    uint64_t version;
    void *load, *save, *rewrite, *memory, *digest, *free, *load_aux, *save_aux;
    int aux_triggers;
} Methods;

#define FUNCTIONS(X)                                                           \
    X(void, SetModuleAttribs, void *, const char *, int, int)                  \
    X(int, CreateCommand, void *, const char *, Command *, const char *, int, int, int) \
    X(void *, CreateDataType, void *, const char *, int, Methods *)            \
    X(void, AutoMemory, void *)                                                \
    X(const char *, StringPtrLen, void *, size_t *)                            \
    X(void *, OpenKey, void *, void *, int)                                    \
    X(int, KeyType, void *)                                                    \
    X(void *, ModuleTypeGetType, void *)                                       \
    X(void *, ModuleTypeGetValue, void *)                                      \
    X(int, ModuleTypeSetValue, void *, void *, void *)                         \
    X(void *, Call, void *, const char *, const char *, ...)                   \
    X(int, Replicate, void *, const char *, const char *, ...)                 \
    X(int, ReplicateVerbatim, void *)                                          \
    X(int, ReplyWithCString, void *, const char *)                             \
    X(int, ReplyWithError, void *, const char *)                               \
    X(int, ReplyWithNull, void *)                                              \
    X(void, SaveUnsigned, void *, uint64_t)                                    \
    X(uint64_t, LoadUnsigned, void *)                                          \
    X(void, SaveStringBuffer, void *, const char *, size_t)                    \
    X(char *, LoadStringBuffer, void *, size_t *)                              \
    X(void, Free, void *)
#define DECLARE(result, name, ...) static result (*name)(__VA_ARGS__);
#define LOOK_UP(result, name, ...) look_up("RedisModule_" #name, &name);
FUNCTIONS(DECLARE)

enum { READ = 1, WRITE = 2, TEXT = 3, BEFORE_KEYS = 1 };
static void *document_type;
static int encoding;

static void save(void *file, char *text) {
    if (encoding == TEXT)
        SaveStringBuffer(file, text, strlen(text));
    else
        for (size_t at = 0; at <= strlen(text); at++) SaveUnsigned(file, (unsigned char)text[at]);
}

static void *load(void *file, int found) {
    size_t size;
    if (found != TEXT) return NULL;
    char *buffer = LoadStringBuffer(file, &size), *text = strndup(buffer, size);
    Free(buffer);
    return text;
}

static void save_indexes(void *file, int when) { SaveUnsigned(file, 1); }

static int load_indexes(void *file, int found, int when) { return !LoadUnsigned(file); }

static int json_set(void *context, void **words, int count) {
    AutoMemory(context);
    void *key = OpenKey(context, words[1], WRITE);
    ModuleTypeSetValue(key, document_type, strdup(StringPtrLen(words[3], NULL)));
    ReplicateVerbatim(context);
    return ReplyWithCString(context, "OK");
}

static int json_get(void *context, void **words, int count) {
    AutoMemory(context);
    void *key = OpenKey(context, words[1], READ);
    if (!KeyType(key)) return ReplyWithNull(context);
    if (ModuleTypeGetType(key) != document_type)
        return ReplyWithError(context, "Existing key has wrong Redis type");
    return ReplyWithCString(context, ModuleTypeGetValue(key));
}

/* The document must be an integer. */
static int json_increment(void *context, void **words, int count) {
    char sum[32];
    AutoMemory(context);
    void *key = OpenKey(context, words[1], READ | WRITE);
    sprintf(sum, "%ld", atol(ModuleTypeGetValue(key)) + atol(StringPtrLen(words[3], NULL)));
    ModuleTypeSetValue(key, document_type, strdup(sum));
    ReplicateVerbatim(context);
    return ReplyWithCString(context, sum);
}

static int create_index(void *context, void **words, int count) {
    Replicate(context, "FT._CREATEIFNX", "v", words + 1, (size_t)count - 1);
    return ReplyWithCString(context, "OK");
}

/* Deletes the key "indexed", and leaves it to replicas to do the same. */
static int drop_index(void *context, void **words, int count) {
    AutoMemory(context);
    Call(context, "DEL", "c", "indexed");
    Replicate(context, "FT._DROPINDEXIFX", "sc", words[1], "DD");
    return ReplyWithCString(context, "OK");
}

/* A second argument makes every RDB file have the definition of an index. */
int RedisModule_OnLoad(void *context, void **arguments, int count) {
    int (*look_up)(const char *, void *) = *(void **)context;
    FUNCTIONS(LOOK_UP)
    SetModuleAttribs(context, "ReJSON", 20800, 1);
    encoding = atoi(StringPtrLen(arguments[0], NULL));
    Methods documents = {.version = 2, .load = load, .save = save, .free = free};
    Methods indexes = {
        .version = 2, .load_aux = load_indexes, .save_aux = save_indexes, .aux_triggers = BEFORE_KEYS};
    document_type = CreateDataType(context, "ReJSON-RL", encoding, &documents);
    if (count > 1) CreateDataType(context, "ft_index0", 27, &indexes);
    CreateCommand(context, "json.set", json_set, "write", 1, 1, 1);
    CreateCommand(context, "json.get", json_get, "readonly", 1, 1, 1);
    CreateCommand(context, "json.numincrby", json_increment, "write", 1, 1, 1);
    CreateCommand(context, "ft.create", create_index, "write", 0, 0, 0);
    CreateCommand(context, "ft.dropindex", drop_index, "write", 0, 0, 0);
    /* A server propagates only commands that it knows. */
    CreateCommand(context, "ft._createifnx", create_index, "write", 0, 0, 0);
    CreateCommand(context, "ft._dropindexifx", drop_index, "write", 0, 0, 0);
    return 0;
}
