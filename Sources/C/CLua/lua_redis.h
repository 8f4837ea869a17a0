// The table `redis` of scripts.
#pragma once
#include "lua_api.h"

/// What its functions need of the process.
struct redis_library {
    int channel;
    /// The script has said `redis.setresp(3)`.
    int script3;
};

extern struct redis_library redis_library;

/// Makes the global `redis`.
void lua_open_redis(lua_State *lua);
