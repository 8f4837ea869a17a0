// The table `redis` of scripts: the calls to the state, and what belongs to them.

#define _GNU_SOURCE
#include "lua_redis.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "channel.h"
#include "lua_values.h"
#include "sha1.h"

struct redis_library redis_library = {.channel = -1};

/// Replaces what is on the stack by a table {err = text}.
static int push_error(lua_State *lua, const char *text) {
    lua_createtable(lua, 0, 1);
    lua_pushstring(lua, text);
    lua_setfield(lua, -2, "err");
    return 1;
}

static int raise_error(lua_State *lua, const char *text) {
    push_error(lua, text);
    return lua_error(lua);
}

/// The arguments as a request. 0 where one is neither string nor number.
static int append_arguments(lua_State *lua, struct buffer *out) {
    int count = lua_gettop(lua);
    buffer_append_text(out, "*%d\r\n", count);
    for (int index = 1; index <= count; index++) {
        char text[64];
        const char *bytes = text;
        size_t size;
        if (lua_type(lua, index) == LUA_TNUMBER) {
            size = (size_t)snprintf(text, sizeof text, "%.17g", lua_tonumber(lua, index));
        } else if (lua_type(lua, index) == LUA_TSTRING) {
            bytes = lua_tolstring(lua, index, &size);
        } else {
            return 0;
        }
        buffer_append_text(out, "$%zu\r\n", size);
        buffer_append(out, bytes, size);
        buffer_append(out, "\r\n", 2);
    }
    return 1;
}

static int call(lua_State *lua, int isProtected) {
    static struct buffer request;
    buffer_clear(&request);
    char flags = (char)(isProtected | redis_library.script3 << 1);
    buffer_append(&request, &flags, 1);
    const char *problem = NULL;
    if (lua_gettop(lua) == 0) {
        problem = "ERR Please specify at least one argument for this redis lib call";
    } else if (!append_arguments(lua, &request)) {
        problem = "ERR Lua redis lib command arguments must be strings or integers";
    }
    if (problem != NULL) return isProtected ? push_error(lua, problem) : raise_error(lua, problem);
    channel_send(redis_library.channel, 'Q', &request);
    // The arguments may be as many as fit, and the reply needs room too.
    lua_settop(lua, 0);
    struct message answer;
    // Without its sidecar the process has nothing to do.
    if (!channel_receive(redis_library.channel, &answer) || answer.kind != 'R') _exit(0);
    if (!push_reply(lua, answer.body, answer.size)) return raise_error(lua, "ERR the reply can't be read");
    if (!isProtected && answer.size > 0 && answer.body[0] == '-') return lua_error(lua);
    return 1;
}

static int redis_call(lua_State *lua) { return call(lua, 0); }
static int redis_pcall(lua_State *lua) { return call(lua, 1); }

/// {err = text}, without a `-` before it and a line's end behind it, and with a code where it is a single word.
static int redis_error_reply(lua_State *lua) {
    if (lua_gettop(lua) != 1 || lua_type(lua, -1) != LUA_TSTRING)
        return push_error(lua, "ERR wrong number or type of arguments");
    size_t size;
    const char *text = lua_tolstring(lua, -1, &size);
    if (size > 0 && text[0] == '-') text++, size--;
    while (size > 0 && (text[size - 1] == '\r' || text[size - 1] == '\n')) size--;
    struct buffer line = {0};
    if (size == 0 || memchr(text, ' ', size) == NULL) buffer_append_text(&line, "ERR ");
    buffer_append(&line, text, size);
    lua_createtable(lua, 0, 1);
    lua_pushlstring(lua, line.bytes, line.size);
    lua_setfield(lua, -2, "err");
    free(line.bytes);
    return 1;
}

static int redis_status_reply(lua_State *lua) {
    if (lua_gettop(lua) != 1 || lua_type(lua, -1) != LUA_TSTRING)
        return push_error(lua, "ERR wrong number or type of arguments");
    lua_createtable(lua, 0, 1);
    lua_pushvalue(lua, 1);
    lua_setfield(lua, -2, "ok");
    return 1;
}

static int redis_log(lua_State *lua) {
    if (lua_gettop(lua) < 2) return raise_error(lua, "ERR redis.log() requires two arguments or more.");
    if (!lua_isnumber(lua, 1))
        return raise_error(lua, "ERR First argument must be a number (log level).");
    int level = (int)lua_tonumber(lua, 1);
    if (level < 0 || level > 3) return raise_error(lua, "ERR Invalid debug level.");
    struct buffer line = {0};
    char digit = (char)('0' + level);
    buffer_append(&line, &digit, 1);
    for (int index = 2; index <= lua_gettop(lua); index++) {
        size_t size;
        const char *text = lua_tolstring(lua, index, &size);
        if (text == NULL) continue;
        if (index > 2) buffer_append(&line, " ", 1);
        buffer_append(&line, text, size);
    }
    if (line.size > 1024) line.size = 1024;
    channel_send(redis_library.channel, 'L', &line);
    free(line.bytes);
    return 0;
}

static int redis_setresp(lua_State *lua) {
    if (lua_gettop(lua) != 1) return raise_error(lua, "ERR redis.setresp() requires one argument.");
    lua_Integer version = luaL_checkinteger(lua, 1);
    if (version != 2 && version != 3) return raise_error(lua, "ERR RESP version must be 2 or 3.");
    redis_library.script3 = version == 3;
    return 0;
}

/// Whether the user may make this call. The state answers a call of this function's own name with 1 or 0.
static int redis_acl_check_cmd(lua_State *lua) {
    if (lua_gettop(lua) == 0)
        return raise_error(lua, "ERR Please specify at least one argument for this redis lib call");
    lua_pushstring(lua, "redis.acl_check_cmd");
    lua_insert(lua, 1);
    call(lua, 0);
    lua_pushboolean(lua, lua_tonumber(lua, -1) == 1);
    return 1;
}

/// There is no debugger that could stop here.
static int redis_breakpoint(lua_State *lua) {
    lua_pushboolean(lua, 0);
    return 1;
}

/// Effects are replicated in any case, so that there is nothing to choose.
static int redis_true(lua_State *lua) {
    lua_pushboolean(lua, 1);
    return 1;
}

static int redis_nothing(lua_State *lua) {
    (void)lua;
    return 0;
}

static int redis_sha1hex(lua_State *lua) {
    if (lua_gettop(lua) != 1) return raise_error(lua, "ERR wrong number of arguments");
    size_t size;
    const char *bytes = luaL_checklstring(lua, 1, &size);
    char hex[41];
    sha1_hex(bytes, size, hex);
    lua_pushlstring(lua, hex, 40);
    return 1;
}

static void add_number(lua_State *lua, const char *name, int number) {
    lua_pushinteger(lua, number);
    lua_setfield(lua, -2, name);
}

void lua_open_redis(lua_State *lua) {
    static const luaL_Reg functions[] = {
        {"call", redis_call}, {"pcall", redis_pcall}, {"error_reply", redis_error_reply},
        {"status_reply", redis_status_reply}, {"sha1hex", redis_sha1hex}, {"log", redis_log},
        {"setresp", redis_setresp}, {"replicate_commands", redis_true}, {"set_repl", redis_nothing},
        {"breakpoint", redis_breakpoint}, {"debug", redis_nothing}, {"acl_check_cmd", redis_acl_check_cmd}, {NULL, NULL},
    };
    luaL_register(lua, "redis", functions);
    add_number(lua, "LOG_DEBUG", 0);
    add_number(lua, "LOG_VERBOSE", 1);
    add_number(lua, "LOG_NOTICE", 2);
    add_number(lua, "LOG_WARNING", 3);
    add_number(lua, "REPL_NONE", 0);
    add_number(lua, "REPL_SLAVE", 1);
    add_number(lua, "REPL_REPLICA", 1);
    add_number(lua, "REPL_AOF", 2);
    add_number(lua, "REPL_ALL", 3);
    lua_pushstring(lua, "7.0.15");
    lua_setfield(lua, -2, "REDIS_VERSION");
    add_number(lua, "REDIS_VERSION_NUM", 0x0007000F);
    lua_settop(lua, -2);
}
