// Theory of operation
//
//   One Lua state for the life of the process. What Redis's scripts may use is gathered in a table of
//   globals that no script can change: scripts run with an empty table for an environment, whose metatable
//   reads from that table and refuses to write, and each library stands behind such a table too. So nothing
//   that one script does can be seen by the next.
//
//   A hook counts instructions. When a script has used up what it may, the hook raises an error, and from
//   then on at every instruction, so that a pcall around an endless loop doesn't hold it back.

#define _GNU_SOURCE
#include "include/CLua.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "channel.h"
#include "lua_functions.h"
#include "lua_libraries.h"
#include "lua_msgpack.h"
#include "lua_protection.h"
#include "lua_redis.h"
#include "lua_values.h"
#include "sha1.h"

static struct {
    lua_State *lua;
    /// Reference to the table of globals, to the environment of scripts, and to the message handler.
    int globals, environment, handler;
    uint64_t limit, left;
    int client3;
    /// The compiled script of the last request, its source and its hash.
    int chunk;
    struct buffer source;
    char sha[41];
    /// What errors call the script that runs: its hash, or the function's name; empty while a library is loaded.
    char name[128];
} host;

enum { HOOK_STEP = 10000 };

// MARK: The environment

static void open_library(lua_State *lua, lua_CFunction open, const char *name) {
    lua_pushcclosure(lua, open, 0);
    lua_pushstring(lua, name);
    lua_call(lua, 1, 0);
}

static const char *const allowed[] = {
    "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget",
    "select", "tonumber", "tostring", "type", "unpack", "xpcall", "_VERSION", "collectgarbage",
};
static const char *const libraries[] = {"string", "table", "math", "redis", "bit", "struct", "cjson",
                                       "cmsgpack"};

static void build_environment(lua_State *lua) {
    lua_createtable(lua, 0, 40);
    for (size_t index = 0; index < sizeof allowed / sizeof *allowed; index++) {
        lua_getfield(lua, LUA_GLOBALSINDEX, allowed[index]);
        lua_setfield(lua, -2, allowed[index]);
    }
    lua_pushcclosure(lua, base_loadstring, 0);
    lua_setfield(lua, -2, "loadstring");
    lua_getfield(lua, LUA_GLOBALSINDEX, "load");
    lua_pushcclosure(lua, base_load, 1);
    lua_setfield(lua, -2, "load");
    lua_pushcclosure(lua, base_pcall, 0);
    lua_setfield(lua, -2, "pcall");
    lua_pushcclosure(lua, base_rawset, 0);
    lua_setfield(lua, -2, "rawset");
    lua_pushcclosure(lua, base_setmetatable, 0);
    lua_setfield(lua, -2, "setmetatable");
    for (size_t index = 0; index < sizeof libraries / sizeof *libraries; index++) {
        lua_getfield(lua, LUA_GLOBALSINDEX, libraries[index]);
        if (lua_type(lua, -1) != LUA_TTABLE) {
            lua_settop(lua, -2);
            continue;
        }
        make_read_only(lua, 0);
        lua_setfield(lua, -2, libraries[index]);
    }
    // Valkey's name for it.
    lua_getfield(lua, -1, "redis");
    lua_setfield(lua, -2, "server");
    lua_pushvalue(lua, -1);
    host.globals = luaL_ref(lua, LUA_REGISTRYINDEX);
    make_read_only(lua, 1);
    lua_pushvalue(lua, -1);
    host.environment = luaL_ref(lua, LUA_REGISTRYINDEX);
    // A string's methods must not lead to the library itself.
    lua_pushstring(lua, "");
    lua_getmetatable(lua, -1);
    lua_pushboolean(lua, 0);
    lua_setfield(lua, -2, "__metatable");
    lua_settop(lua, -3);
    // What `loadstring` compiles, and `_G`, see the same.
    lua_pushvalue(lua, -1);
    lua_replace(lua, LUA_GLOBALSINDEX);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, host.globals);
    lua_pushvalue(lua, -2);
    lua_setfield(lua, -2, "_G");
    functions_open(lua);
    lua_settop(lua, 0);
}

/// Turns whatever was raised into a table with its place.
static int handle_error(lua_State *lua) {
    if (lua_type(lua, -1) != LUA_TTABLE) {
        const char *text = lua_tolstring(lua, -1, NULL);
        lua_pushfstring(lua, "ERR %s", text ? text : "unknown error");
        lua_createtable(lua, 0, 3);
        lua_pushvalue(lua, -2);
        lua_setfield(lua, -2, "err");
    }
    lua_Debug place;
    for (int level = 1; level <= 2 && lua_getstack(lua, level, &place); level++) {
        lua_getinfo(lua, "Sl", &place);
        if (strcmp(place.what, "C") == 0) continue;
        lua_pushfstring(lua, "%s:%d", place.source, place.currentline);
        lua_setfield(lua, -2, "place");
        break;
    }
    return 1;
}

static void count_instructions(lua_State *lua, lua_Debug *unused) {
    (void)unused;
    if (host.left > HOOK_STEP) {
        host.left -= HOOK_STEP;
        return;
    }
    host.left = 0;
    lua_sethook(lua, count_instructions, LUA_MASKCOUNT, 1);
    if (host.name[0] == 0) luaL_error(lua, "FUNCTION LOAD timeout");
    luaL_error(lua, "the script has run for more than %f instructions and was ended", (double)host.limit);
}

// MARK: Requests

static void send_error(lua_State *lua) {
    struct buffer out = {0};
    if (host.name[0] == 0) buffer_append_text(&out, "ERR Error registering functions: ");
    const char *text = NULL, *place = NULL;
    size_t size = 0;
    if (lua_type(lua, -1) == LUA_TTABLE) {
        lua_getfield(lua, -1, "err");
        lua_getfield(lua, -2, "place");
        text = lua_tolstring(lua, -2, &size);
        place = lua_tolstring(lua, -1, NULL);
    } else {
        // Lua's own, which the handler hasn't seen: there was no memory for it.
        text = lua_tolstring(lua, -1, &size);
        buffer_append_text(&out, "ERR ");
    }
    if (text == NULL) text = "ERR unknown error", size = strlen(text);
    buffer_append(&out, text, size);
    if (place != NULL && host.name[0] != 0) buffer_append_text(&out, " script: %s, on %s.", host.name, place);
    channel_send(redis_library.channel, 'X', &out);
    free(out.bytes);
}

/// Leaves the compiled script on the stack, or the error.
static int compile(lua_State *lua, const char *source, size_t size, const char *name) {
    // A first line #!lua names the engine; its end stays, so that lines keep their numbers.
    if (size >= 2 && source[0] == '#' && source[1] == '!') {
        const char *end = memchr(source, '\n', size);
        size_t skipped = end == NULL ? size : (size_t)(end - source);
        source += skipped;
        size -= skipped;
    }
    if (size > 0 && source[0] == LUA_SIGNATURE[0]) {
        lua_pushstring(lua, "compiled scripts aren't taken");
        return 0;
    }
    return luaL_loadbuffer(lua, source, size, name) == 0;
}

static void send_compile_error(lua_State *lua, const char *what) {
    struct buffer out = {0};
    const char *text = lua_tolstring(lua, -1, NULL);
    buffer_append_text(&out, "ERR Error compiling %s: %s", what, text ? text : "unknown error");
    channel_send(redis_library.channel, 'X', &out);
    free(out.bytes);
}

static void serve_compile(lua_State *lua, struct message *message) {
    if (!compile(lua, message->body, message->size, "@user_script"))
        return send_compile_error(lua, "script (new function)");
    channel_send(redis_library.channel, 'K', &(struct buffer){0});
}

/// Pushes a list of strings. 0 where the message is too short.
static int take_list(lua_State *lua, struct message *message) {
    uint32_t count;
    if (!message_number(message, &count)) return 0;
    lua_createtable(lua, count < 4096 ? (int)count : 4096, 0);
    for (uint32_t index = 1; index <= count; index++) {
        const char *bytes;
        size_t size;
        if (!message_string(message, &bytes, &size)) return 0;
        lua_pushlstring(lua, bytes, size);
        lua_rawseti(lua, -2, (int)index);
    }
    return 1;
}

/// Pushes the script, compiled; the last one is kept, since most are run again and again.
static int push_script(lua_State *lua, const char *source, size_t size) {
    if (host.chunk != 0 && host.source.size == size && memcmp(host.source.bytes, source, size) == 0) {
        lua_rawgeti(lua, LUA_REGISTRYINDEX, host.chunk);
        return 1;
    }
    if (!compile(lua, source, size, "@user_script")) return 0;
    if (host.chunk != 0) luaL_unref(lua, LUA_REGISTRYINDEX, host.chunk);
    lua_pushvalue(lua, -1);
    host.chunk = luaL_ref(lua, LUA_REGISTRYINDEX);
    buffer_clear(&host.source);
    buffer_append(&host.source, source, size);
    sha1_hex(source, size, host.sha);
    return 1;
}

/// Calls the function on the stack, above the message handler. Sends the error, and returns 0, where it fails.
static int call_limited(lua_State *lua, int arguments, uint64_t limit) {
    host.left = limit;
    lua_gc(lua, LUA_GCRESTART, 0);
    lua_sethook(lua, count_instructions, LUA_MASKCOUNT, HOOK_STEP);
    int result = lua_pcall(lua, arguments, 1, 1);
    lua_sethook(lua, NULL, 0, 0);
    if (result != 0) send_error(lua);
    return result == 0;
}

/// Takes the two values on top of the stack.
static void set_arguments(lua_State *lua) {
    lua_rawgeti(lua, LUA_REGISTRYINDEX, host.globals);
    lua_insert(lua, -3);
    lua_setfield(lua, -3, "ARGV");
    lua_setfield(lua, -2, "KEYS");
    lua_settop(lua, -2);
}

static int serve_run(lua_State *lua, struct message *message) {
    const char *source, *library;
    size_t size, librarySize;
    int isFunction = message->kind == 'G';
    if (message->size < 1) return 0;
    host.client3 = message->body[0] & 1;
    redis_library.script3 = 0;
    message->body++;
    message->size--;
    if (!message_string(message, &source, &size)) return 0;
    lua_rawgeti(lua, LUA_REGISTRYINDEX, host.handler);
    if (isFunction) {
        if (!message_string(message, &library, &librarySize)) return 0;
        // A library that registers other functions each time it is loaded.
        if (!functions_push(lua, library, librarySize, source, size)) lua_pushnil(lua);
        snprintf(host.name, sizeof host.name, "%.*s", (int)size, source);
    } else {
        if (!push_script(lua, source, size)) {
            send_compile_error(lua, "script (new function)");
            return 1;
        }
        lua_rawgeti(lua, LUA_REGISTRYINDEX, host.environment);
        lua_setfenv(lua, -2);
        strcpy(host.name, host.sha);
    }
    if (!take_list(lua, message) || !take_list(lua, message)) return 0;
    // A function gets them as arguments, and doesn't see the last script's.
    for (int index = 0; isFunction && index < 2; index++) lua_pushnil(lua);
    set_arguments(lua);
    if (!call_limited(lua, isFunction ? 2 : 0, host.limit)) return 1;
    static struct buffer out;
    buffer_clear(&out);
    append_value(lua, &out, host.client3, redis_library.script3);
    channel_send(redis_library.channel, 'D', &out);
    return 1;
}

static int serve_library(lua_State *lua, struct message *message) {
    const char *name, *source;
    size_t nameSize, size;
    if (!message_string(message, &name, &nameSize) || !message_string(message, &source, &size)) return 0;
    lua_rawgeti(lua, LUA_REGISTRYINDEX, host.handler);
    if (!compile(lua, source, size, "@user_function")) {
        send_compile_error(lua, "function");
        return 1;
    }
    host.name[0] = 0;
    functions_begin(lua);
    int isDone = call_limited(lua, 0, host.limit / 10);
    struct buffer out = {0};
    // Its code can make no call, so the message is still there.
    functions_end(lua, isDone ? name : NULL, nameSize, &out);
    if (isDone) channel_send(redis_library.channel, 'D', &out);
    free(out.bytes);
    return 1;
}

const char *mesh_lua_load(void) {
    const char *problem = lua_api_load();
    if (problem != NULL) return problem;
    lua_State *lua = luaL_newstate();
    if (lua == NULL) return "Lua finds no memory";
    open_library(lua, luaopen_base, "");
    open_library(lua, luaopen_string, "string");
    open_library(lua, luaopen_table, "table");
    open_library(lua, luaopen_math, "math");
    lua_getfield(lua, LUA_GLOBALSINDEX, "math");
    lua_pushcclosure(lua, math_random, 0);
    lua_setfield(lua, -2, "random");
    lua_pushcclosure(lua, math_randomseed, 0);
    lua_setfield(lua, -2, "randomseed");
    lua_settop(lua, -2);
    lua_open_redis(lua);
    lua_open_bit(lua);
    lua_open_struct(lua);
    lua_open_msgpack(lua);
    lua_settop(lua, 0);
    if (lua_api.luaopen_cjson != NULL) {
        lua_pushcclosure(lua, lua_api.luaopen_cjson, 0);
        lua_call(lua, 0, 1);
        lua_setfield(lua, LUA_GLOBALSINDEX, "cjson");
    }
    build_environment(lua);
    reseed_random();
    lua_pushcclosure(lua, handle_error, 0);
    host.handler = luaL_ref(lua, LUA_REGISTRYINDEX);
    host.lua = lua;
    return NULL;
}

void mesh_lua_refuse(int channel, const char *reason) {
    struct message message;
    if (!channel_receive(channel, &message)) return;
    struct buffer out = {0};
    buffer_append(&out, reason, strlen(reason));
    channel_send(channel, 'F', &out);
    free(out.bytes);
}

int mesh_lua_serve(int channel, uint64_t instructions) {
    redis_library.channel = channel;
    host.limit = instructions;
    struct message message;
    int requests = 0;
    while (channel_receive(channel, &message)) {
        lua_settop(host.lua, 0);
        switch (message.kind) {
        case 'C': serve_compile(host.lua, &message); break;
        case 'B':
            if (!serve_library(host.lua, &message)) return 1;
            break;
        case 'E':
        case 'G':
            if (!serve_run(host.lua, &message)) return 1;
            break;
        default: return 1;
        }
        lua_settop(host.lua, 0);
        if (++requests % 64 == 0) lua_gc(host.lua, LUA_GCSTEP, 100);
    }
    return 0;
}
