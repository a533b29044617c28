/* Calls from Lua 5.1 to Python that bypass lupa. direct_calls.py has the contract.

   A Lua error jumps over C frames, and would leak their references and the GIL. So while this code
   holds either, whatever may allocate in Lua runs under lua_pcall, with borrowed references only. */

#include <Python.h>
#include <dlfcn.h>

/* From lua.h, which lupa does not install. The functions are those in lupa's library. */
typedef struct lua_State State;
typedef int (*LuaFunction)(State *);
enum { LUA_NIL, LUA_BOOLEAN, LUA_NUMBER = 3, LUA_STRING, LUA_TABLE };
enum { LUA_GLOBALS = -10002, LUA_GC_COUNT = 3, LUA_RUNTIME_ERROR = 2 };
#define LUA_FUNCTIONS(X) \
    X(void, concat, (State *, int)) \
    X(int, cpcall, (State *, LuaFunction, void *)) \
    X(void, createtable, (State *, int, int)) \
    X(int, error, (State *)) \
    X(int, gc, (State *, int, int)) \
    X(void, getfield, (State *, int, const char *)) \
    X(int, gettop, (State *)) \
    X(int, next, (State *, int)) \
    X(int, pcall, (State *, int, int, int)) \
    X(void, pushboolean, (State *, int)) \
    X(void, pushcclosure, (State *, LuaFunction, int)) \
    X(void, pushlightuserdata, (State *, void *)) \
    X(void, pushlstring, (State *, const char *, size_t)) \
    X(void, pushnil, (State *)) \
    X(void, pushnumber, (State *, double)) \
    X(void, pushvalue, (State *, int)) \
    X(void, rawset, (State *, int)) \
    X(void, rawseti, (State *, int, int)) \
    X(void, setfield, (State *, int, const char *)) \
    X(void, settop, (State *, int)) \
    X(int, toboolean, (State *, int)) \
    X(const char *, tolstring, (State *, int, size_t *)) \
    X(double, tonumber, (State *, int)) \
    X(void *, touserdata, (State *, int)) \
    X(int, type, (State *, int))
#define DECLARE(result, name, parameters) static result (*lua_##name) parameters;
LUA_FUNCTIONS(DECLARE)

/* Each level of tables takes two slots of the stack, and Lua gives every C function twenty. */
enum { DEPTH_MAX = 8 };
enum { ARGUMENTS_BYTES_MAX = 64 << 10, VALUE_BYTES = 64 };
enum { WORDS = 1024, WORD_BYTES_MAX = 64 };
#define EXACT_END (1LL << 53)
/* The upvalues of `call`. */
enum { FUNCTION = LUA_GLOBALS - 1, MAIN_THREAD = FUNCTION - 1, HEAP_KB_MAX = FUNCTION - 2, PUSHER = FUNCTION - 3 };

/* From Lua to Python. These return NULL for an unusual value, with or without an exception. */

/* Scripts repeat their short strings, and Lua keeps each at one address. A cached one is neither
   allocated nor hashed again. */
static PyObject *read_string(const char *text, size_t size) {
    static PyObject *words[WORDS];
    if (size > WORD_BYTES_MAX) return PyBytes_FromStringAndSize(text, size);
    PyObject **word = &words[((uintptr_t)text >> 4) % WORDS];
    if (!*word || (size_t)PyBytes_GET_SIZE(*word) != size || memcmp(PyBytes_AS_STRING(*word), text, size)) {
        Py_XSETREF(*word, PyBytes_FromStringAndSize(text, size));
    }
    return Py_XNewRef(*word);
}

static PyObject *read_number(double number) {
    if (!(-EXACT_END < number && number < EXACT_END)) return NULL;
    long long whole = (long long)number;
    return whole == number ? PyLong_FromLongLong(whole) : PyFloat_FromDouble(number);
}

static PyObject *read_array(State *lua, int index, int depth, Py_ssize_t *bytes_left);

static inline PyObject *read_value(State *lua, int index, int depth, Py_ssize_t *bytes_left) {
    size_t size = 0;
    int type = lua_type(lua, index);
    const char *text = type == LUA_STRING ? lua_tolstring(lua, index, &size) : NULL;
    *bytes_left -= VALUE_BYTES + (Py_ssize_t)size;
    if (*bytes_left < 0) return NULL;
    switch (type) {
    case LUA_STRING: return read_string(text, size);
    case LUA_NUMBER: return read_number(lua_tonumber(lua, index));
    case LUA_BOOLEAN: return PyBool_FromLong(lua_toboolean(lua, index));
    case LUA_NIL: return Py_NewRef(Py_None);
    case LUA_TABLE: return depth < DEPTH_MAX ? read_array(lua, index, depth + 1, bytes_left) : NULL;
    default: return NULL;
    }
}

static PyObject *read_array(State *lua, int index, int depth, Py_ssize_t *bytes_left) {
    int key = lua_gettop(lua) + 1;
    PyObject *list = PyList_New(0);
    for (lua_pushnil(lua); list && lua_next(lua, index); lua_settop(lua, key)) {
        int is_next = lua_type(lua, key) == LUA_NUMBER && lua_tonumber(lua, key) == PyList_GET_SIZE(list) + 1;
        PyObject *item = is_next ? read_value(lua, key + 1, depth, bytes_left) : NULL;
        if (!item || PyList_Append(list, item) < 0) Py_CLEAR(list);
        Py_XDECREF(item);
    }
    lua_settop(lua, key - 1);
    return list;
}

static PyObject *read_arguments(State *lua) {
    Py_ssize_t bytes_left = ARGUMENTS_BYTES_MAX;
    int count = lua_gettop(lua);
    PyObject *list = PyList_New(count);
    for (int at = 0; list && at < count; at++) {
        PyObject *item = read_value(lua, at + 1, 0, &bytes_left);
        if (item) PyList_SET_ITEM(list, at, item);
        else Py_CLEAR(list);
    }
    return list;
}

/* From Python to Lua. These return 1 if they have pushed the value, and 0 if it is unusual. */

/* Only values that Lua does not allocate. */
static int push_immediate(State *lua, PyObject *value) {
    if (PyLong_CheckExact(value)) {
        int overflow;
        long long whole = PyLong_AsLongLongAndOverflow(value, &overflow);
        if (overflow || whole <= -EXACT_END || whole >= EXACT_END) return 0;
        lua_pushnumber(lua, (double)whole);
    } else if (PyBool_Check(value)) {
        lua_pushboolean(lua, value == Py_True);
    } else if (PyFloat_CheckExact(value)) {
        lua_pushnumber(lua, PyFloat_AS_DOUBLE(value));
    } else if (value == Py_None) {
        lua_pushnil(lua);
    } else {
        return 0;
    }
    return 1;
}

static int push_value(State *lua, PyObject *value, int depth) {
    if (PyBytes_CheckExact(value)) {
        lua_pushlstring(lua, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value));
    } else if (depth < DEPTH_MAX && (PyTuple_CheckExact(value) || PyList_CheckExact(value))) {
        lua_createtable(lua, PyTuple_CheckExact(value) ? (int)PyTuple_GET_SIZE(value) : 0, 0);
        for (int at = 0; at < PySequence_Fast_GET_SIZE(value); at++) {
            if (!push_value(lua, PySequence_Fast_GET_ITEM(value, at), depth + 1)) return 0;
            lua_rawseti(lua, -2, at + 1);
        }
    } else if (depth < DEPTH_MAX && PyDict_CheckExact(value)) {
        PyObject *key, *item;
        lua_createtable(lua, 0, 0);
        for (Py_ssize_t at = 0; PyDict_Next(value, &at, &key, &item);) {
            if (!PyBytes_CheckExact(key)) return 0;
            if (!push_value(lua, key, depth + 1) || !push_value(lua, item, depth + 1)) return 0;
            lua_rawset(lua, -3);
        }
    } else {
        return push_immediate(lua, value);
    }
    return 1;
}

/* Returns the Lua value of the object that its argument points to, or nil. */
static int pusher(State *lua) { return push_value(lua, lua_touserdata(lua, 1), 0); }

typedef enum { NOT_PUSHED, PUSHED, OVERFLOW_PUSHED } Pushed;

static Pushed push_result(State *lua, PyObject *result) {
    if (push_immediate(lua, result)) return PUSHED;
    lua_pushvalue(lua, PUSHER);
    lua_pushlightuserdata(lua, result);
    int status = lua_pcall(lua, 1, 1, 0), type = lua_type(lua, -1);
    if (status == LUA_RUNTIME_ERROR && type == LUA_STRING) return OVERFLOW_PUSHED;
    return status == 0 && type != LUA_NIL ? PUSHED : NOT_PUSHED;
}

/* What Lua calls, without the GIL. */
static int call(State *lua) {
    int is_called = 0;
    Pushed pushed = NOT_PUSHED;
    /* The function may use lupa, which knows of a coroutine only if it has made the call. */
    if (lua == lua_touserdata(lua, MAIN_THREAD) && lua_gc(lua, LUA_GC_COUNT, 0) < lua_tonumber(lua, HEAP_KB_MAX)) {
        PyGILState_STATE gil = PyGILState_Ensure();
        PyObject *arguments = read_arguments(lua), *result = NULL;
        if (arguments) {
            is_called = 1;
            result = PyObject_CallOneArg(lua_touserdata(lua, FUNCTION), arguments);
            Py_DECREF(arguments);
        }
        if (result) {
            pushed = push_result(lua, result);
            Py_DECREF(result);
        } else {
            PyErr_Clear();
        }
        PyGILState_Release(gil);
    }
    if (pushed == PUSHED) return 1;
    if (pushed == OVERFLOW_PUSHED) {
        /* Lua reports a stack overflow only once. The sandbox replaces this position by the script's. */
        lua_pushlstring(lua, "[C]:0: ", 7);
        lua_pushvalue(lua, -2);
        lua_concat(lua, 2);
        return lua_error(lua);
    }
    lua_pushnil(lua);
    lua_pushboolean(lua, is_called);
    return 2;
}

typedef struct {
    const char *name;
    PyObject *function;
    int heap_kb_max;
} Export;

static int add_export(State *lua) {
    const Export *export = lua_touserdata(lua, 1);
    lua_getfield(lua, LUA_GLOBALS, "direct");
    lua_pushlightuserdata(lua, export->function);
    lua_pushlightuserdata(lua, lua);
    lua_pushnumber(lua, export->heap_kb_max);
    lua_pushcclosure(lua, pusher, 0);
    lua_pushcclosure(lua, call, 4);
    lua_setfield(lua, -2, export->name);
    return 0;
}

/* Returns whether the library, which must be loaded, has all functions. */
static int find_lua(const char *path) {
    void *library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD), *found = library;
#define FIND(result, name, parameters) \
    if (found && (found = dlsym(library, "lua_" #name))) lua_##name = (result(*) parameters)found;
    LUA_FUNCTIONS(FIND)
    if (library) dlclose(library);
    return found != NULL;
}

static PyObject *attach(PyObject *Py_UNUSED(module), PyObject *arguments) {
    PyObject *path, *functions, *name;
    unsigned long long address;
    Export export;
    if (!PyArg_ParseTuple(arguments, "O&KiO!", PyUnicode_FSConverter, &path, &address, &export.heap_kb_max,
                          &PyDict_Type, &functions)) {
        return NULL;
    }
    int is_found = find_lua(PyBytes_AS_STRING(path));
    Py_DECREF(path);
    if (!is_found) Py_RETURN_NONE;
    State *lua = (State *)(uintptr_t)address;
    for (Py_ssize_t at = 0; PyDict_Next(functions, &at, &name, &export.function);) {
        if (!(export.name = PyUnicode_AsUTF8(name))) return NULL;
        if (lua_cpcall(lua, add_export, &export)) {
            lua_settop(lua, -2);
            return PyErr_Format(PyExc_RuntimeError, "cannot add %R to the Lua table `direct`", name);
        }
    }
    return PyDict_Values(functions);
}

static PyMethodDef methods[] = {{"attach", attach, METH_VARARGS, NULL}, {NULL, NULL, 0, NULL}};
static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, .m_name = "rafter_kv.data.lua_runtime.direct_calls", .m_methods = methods};

PyMODINIT_FUNC PyInit_direct_calls(void) { return PyModuleDef_Init(&definition); }
