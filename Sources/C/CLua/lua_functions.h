// Libraries of FUNCTION LOAD: what their code sees while it is loaded, and the functions that it registers.
#pragma once
#include "channel.h"
#include "lua_api.h"

/// Takes the table of scripts' globals from the top of the stack. Libraries see it, except while they are loaded.
void functions_open(lua_State *lua);

/// Prepares the compiled library on top of the stack for its run, in which it registers its functions.
void functions_begin(lua_State *lua);

/// The run is over. If `name` isn't NULL, the library has these functions from now on, and `out` gets three words for
/// each, as RESP: its name, its description behind a `=` or nothing, and its flags, divided by commas.
void functions_end(lua_State *lua, const char *name, size_t size, struct buffer *out);

/// Pushes a library's function; 0, and nothing is pushed, where there is none.
int functions_push(lua_State *lua, const char *library, size_t librarySize, const char *name, size_t size);
