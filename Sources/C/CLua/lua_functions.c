// Theory of operation
//
//   All libraries have one empty table for their environment. While a library is loaded, its metatable reads from a table
//   that has only `redis` and its other name `server`, with `register_function`; at all other times from the globals of scripts.

#define _GNU_SOURCE
#include "lua_functions.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "lua_protection.h"

/// References into the registry.
static struct {
    int environment, running, loading;
    /// The functions of each library, and of the one that is loaded, by their names in small letters.
    int libraries, registered;
    int isLoading, count;
    struct buffer words;
} state;

static int refuse(lua_State *lua, const char *text) {
    lua_createtable(lua, 0, 1);
    lua_pushfstring(lua, "ERR %s", text);
    lua_setfield(lua, -2, "err");
    return lua_error(lua);
}

static void push_lowercased(lua_State *lua, const char *name, size_t size) {
    static struct buffer text;
    buffer_clear(&text);
    buffer_append(&text, name, size);
    for (size_t index = 0; index < size; index++) text.bytes[index] = (char)tolower((unsigned char)name[index]);
    lua_pushlstring(lua, size > 0 ? text.bytes : "", size);
}

static void add_word(const char *prefix, const char *bytes, size_t size) {
    buffer_append_text(&state.words, "$%zu\r\n%s", strlen(prefix) + size, prefix);
    buffer_append(&state.words, bytes, size);
    buffer_append(&state.words, "\r\n", 2);
}

enum { NAME = 1, CALLBACK, DESCRIPTION, FLAGS };

/// Turns the table of named arguments into the four places above.
static void spread_arguments(lua_State *lua) {
    static const struct {
        const char *key, *problem;
        int type;
    } known[] = {
        {"function_name", "function_name argument given to redis.register_function must be a string", LUA_TSTRING},
        {"callback", "callback argument given to redis.register_function must be a function", LUA_TFUNCTION},
        {"description", "description argument given to redis.register_function must be a string", LUA_TSTRING},
        {"flags", "flags argument to redis.register_function must be a table representing function flags", LUA_TTABLE},
    };
    if (lua_type(lua, 1) != LUA_TTABLE)
        refuse(lua, "calling redis.register_function with a single argument is only applicable to Lua table "
                    "(representing named arguments).");
    lua_settop(lua, 1 + FLAGS);
    for (lua_pushnil(lua); lua_next(lua, 1) != 0;) {
        const char *key = lua_type(lua, -2) == LUA_TSTRING ? lua_tolstring(lua, -2, NULL) : "";
        int place = 0;
        while (place < FLAGS && strcasecmp(key, known[place].key) != 0) place++;
        if (place == FLAGS) refuse(lua, "unknown argument given to redis.register_function");
        if (lua_type(lua, -1) != known[place].type) refuse(lua, known[place].problem);
        lua_replace(lua, 2 + place);
    }
    lua_remove(lua, 1);
    if (lua_type(lua, NAME) == LUA_TNIL) refuse(lua, "redis.register_function must get a function name argument");
    if (lua_type(lua, CALLBACK) == LUA_TNIL) refuse(lua, "redis.register_function must get a callback argument");
}

/// The flags in the table at FLAGS, each once, in a fixed order.
static void read_flags(lua_State *lua, char text[128]) {
    static const char *const names[] = {"no-writes", "allow-oom", "allow-stale", "no-cluster",
                                        "allow-cross-slot-keys"};
    enum { COUNT = sizeof names / sizeof *names };
    int found = 0;
    for (int index = 1; lua_type(lua, FLAGS) == LUA_TTABLE && index <= (int)lua_objlen(lua, FLAGS); index++) {
        lua_rawgeti(lua, FLAGS, index);
        const char *flag = lua_type(lua, -1) == LUA_TSTRING ? lua_tolstring(lua, -1, NULL) : "";
        int place = 0;
        while (place < COUNT && strcasecmp(flag, names[place]) != 0) place++;
        if (place == COUNT) refuse(lua, "unknown flag given");
        found |= 1 << place;
        lua_settop(lua, -2);
    }
    text[0] = 0;
    for (int place = 0; place < COUNT; place++)
        if (found & 1 << place) strcat(strcat(text, text[0] ? "," : ""), names[place]);
}

static int register_function(lua_State *lua) {
    if (!state.isLoading) return refuse(lua, "redis.register_function can only be called on FUNCTION LOAD command");
    int count = lua_gettop(lua);
    if (count < 1 || count > 2) return refuse(lua, "wrong number of arguments to redis.register_function");
    if (count == 1) spread_arguments(lua);
    if (!lua_isstring(lua, NAME)) return refuse(lua, "first argument to redis.register_function must be a string");
    if (lua_type(lua, CALLBACK) != LUA_TFUNCTION)
        return refuse(lua, "second argument to redis.register_function must be a function");
    lua_settop(lua, FLAGS);
    size_t size, plain = 0;
    const char *name = lua_tolstring(lua, NAME, &size);
    while (plain < size && (isalnum((unsigned char)name[plain]) || name[plain] == '_')) plain++;
    if (size == 0 || plain < size)
        return refuse(lua, "Library names can only contain letters, numbers, or underscores(_) and must be at "
                           "least one character long");
    char flags[128];
    read_flags(lua, flags);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, state.registered);
    push_lowercased(lua, name, size);
    lua_pushvalue(lua, -1);
    lua_rawget(lua, -3);
    if (lua_type(lua, -1) != LUA_TNIL) return refuse(lua, "Function already exists in the library");
    lua_settop(lua, -2);
    lua_pushvalue(lua, CALLBACK);
    lua_rawset(lua, -3);
    add_word("", name, size);
    const char *description = lua_tolstring(lua, DESCRIPTION, &size);
    add_word(description ? "=" : "", description, description ? size : 0);
    add_word("", flags, strlen(flags));
    state.count++;
    return 0;
}

void functions_open(lua_State *lua) {
    static const char *const shared[] = {"log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING",
                                         "REDIS_VERSION", "REDIS_VERSION_NUM"};
    lua_createtable(lua, 0, 1);
    lua_getfield(lua, -2, "redis");
    lua_createtable(lua, 0, 8);
    for (size_t index = 0; index < sizeof shared / sizeof *shared; index++) {
        lua_getfield(lua, -2, shared[index]);
        lua_setfield(lua, -2, shared[index]);
    }
    lua_remove(lua, -2);
    lua_pushcclosure(lua, register_function, 0);
    lua_setfield(lua, -2, "register_function");
    make_read_only(lua, 1);
    lua_pushvalue(lua, -1);
    lua_setfield(lua, -3, "server");
    lua_setfield(lua, -2, "redis");
    make_read_only(lua, 1);
    state.loading = luaL_ref(lua, LUA_REGISTRYINDEX);
    lua_pushvalue(lua, -1);
    state.running = luaL_ref(lua, LUA_REGISTRYINDEX);
    make_read_only(lua, 1);
    state.environment = luaL_ref(lua, LUA_REGISTRYINDEX);
    lua_createtable(lua, 0, 0);
    state.libraries = luaL_ref(lua, LUA_REGISTRYINDEX);
}

static void set_loading(lua_State *lua, int isLoading) {
    state.isLoading = isLoading;
    lua_rawgeti(lua, LUA_REGISTRYINDEX, state.environment);
    lua_getmetatable(lua, -1);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, isLoading ? state.loading : state.running);
    lua_setfield(lua, -2, "__index");
    lua_settop(lua, -3);
}

void functions_begin(lua_State *lua) {
    lua_rawgeti(lua, LUA_REGISTRYINDEX, state.environment);
    lua_setfenv(lua, -2);
    lua_createtable(lua, 0, 0);
    state.registered = luaL_ref(lua, LUA_REGISTRYINDEX);
    state.count = 0;
    buffer_clear(&state.words);
    set_loading(lua, 1);
}

void functions_end(lua_State *lua, const char *name, size_t size, struct buffer *out) {
    set_loading(lua, 0);
    if (name != NULL) {
        lua_rawgeti(lua, LUA_REGISTRYINDEX, state.libraries);
        lua_pushlstring(lua, name, size);
        lua_rawgeti(lua, LUA_REGISTRYINDEX, state.registered);
        lua_rawset(lua, -3);
        lua_settop(lua, -2);
        if (state.count > 0) buffer_append_text(out, "*%d\r\n", 3 * state.count);
        buffer_append(out, state.words.bytes, state.words.size);
    }
    luaL_unref(lua, LUA_REGISTRYINDEX, state.registered);
}

int functions_push(lua_State *lua, const char *library, size_t librarySize, const char *name, size_t size) {
    int top = lua_gettop(lua);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, state.libraries);
    lua_pushlstring(lua, library, librarySize);
    lua_rawget(lua, -2);
    if (lua_type(lua, -1) == LUA_TTABLE) {
        push_lowercased(lua, name, size);
        lua_rawget(lua, -2);
    }
    int isThere = lua_type(lua, -1) == LUA_TFUNCTION;
    if (isThere) lua_replace(lua, top + 1);
    lua_settop(lua, top + isThere);
    return isThere;
}
