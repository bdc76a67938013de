// A PKCS#11 library that passes each call to SoftHSM, but differs from it as a vendor's documents describe.
// VENDOR_TOKEN names the behaviour:
//
//   yubihsm  finds nothing by the type CKK_EC_EDWARDS, and answers a short PIN with CKR_ARGUMENTS_BAD (yubihsm_pkcs11.c)
//   luna     has its own numbers for that type and for CKM_EDDSA (cryptoki_v2.h)
//   nshield  lacks CKF_LOGIN_REQUIRED, and refuses each login ("PKCS#11 without load-sharing or HSM Pool modes")
//   fips     has no CKM_EDDSA, like a CloudHSM or a Luna in FIPS mode
//   kmsp11   has neither that mechanism nor such keys, and needs no login
//   policy   refuses to sign with CKR_KEY_FUNCTION_NOT_PERMITTED, whatever the key's attributes say

#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>

typedef unsigned long ulong;
typedef struct { ulong type; void *value; ulong length; } attribute;
typedef struct { ulong type; void *parameter; ulong length; } mechanism;
typedef struct { char names[96]; ulong flags; } token_info;
typedef struct { unsigned char version[2]; void *at[68]; } functions;

// Places in CK_FUNCTION_LIST.
enum { TOKEN_INFO = 6, MECHANISMS = 7, LOGIN = 18, ATTRIBUTES = 24, FIND_INIT = 26, SIGN_INIT = 42 };
enum { CKA_KEY_TYPE = 0x100, CKK_EC_EDWARDS = 0x40, CKM_EDDSA = 0x1057, CKM_SHA256 = 0x250, CKF_LOGIN_REQUIRED = 4 };
enum { ARGUMENTS_BAD = 7, NOT_PERMITTED = 0x68, MECHANISM_INVALID = 0x70, USER_TYPE_INVALID = 0x103 };
static const ulong LUNA_EDWARDS = 0x80000012, LUNA_EDDSA = 0x80000C03;

static functions *soft, own;

static int is(const char *name) {
    const char *vendor = getenv("VENDOR_TOKEN");
    return vendor && !strcmp(vendor, name);
}

static ulong get_token_info(ulong slot, token_info *info) {
    ulong result = ((ulong(*)(ulong, token_info *))soft->at[TOKEN_INFO])(slot, info);
    if (is("nshield") || is("kmsp11")) info->flags &= ~CKF_LOGIN_REQUIRED;
    return result;
}

static ulong get_mechanisms(ulong slot, ulong *list, ulong *count) {
    ulong result = ((ulong(*)(ulong, ulong *, ulong *))soft->at[MECHANISMS])(slot, list, count);
    for (ulong i = 0; list && !result && i < *count; i++) {
        if (list[i] == CKM_EDDSA && is("luna")) list[i] = LUNA_EDDSA;
        if (list[i] == CKM_EDDSA && (is("fips") || is("kmsp11"))) list[i] = CKM_SHA256;
    }
    return result;
}

static ulong login(ulong session, ulong user, char *pin, ulong length) {
    if (is("nshield")) return USER_TYPE_INVALID;
    if (is("yubihsm") && length < 6) return ARGUMENTS_BAD;
    return ((ulong(*)(ulong, ulong, char *, ulong))soft->at[LOGIN])(session, user, pin, length);
}

static ulong get_attributes(ulong session, ulong object, attribute *list, ulong count) {
    ulong result = ((ulong(*)(ulong, ulong, attribute *, ulong))soft->at[ATTRIBUTES])(session, object, list, count);
    for (ulong i = 0; is("luna") && !result && i < count; i++) {
        ulong *value = list[i].value;
        if (list[i].type == CKA_KEY_TYPE && value && *value == CKK_EC_EDWARDS) *value = LUNA_EDWARDS;
    }
    return result;
}

static ulong find_init(ulong session, attribute *list, ulong count) {
    int finds_nothing = is("kmsp11");
    for (ulong i = 0; i < count; i++) {
        if (list[i].type == CKA_KEY_TYPE && *(ulong *)list[i].value == CKK_EC_EDWARDS)
            finds_nothing |= is("yubihsm") || is("luna");
    }
    ulong unknown = 0x7FFFFFFF;
    attribute nothing = {CKA_KEY_TYPE, &unknown, sizeof unknown};
    return ((ulong(*)(ulong, attribute *, ulong))soft->at[FIND_INIT])(
        session, finds_nothing ? &nothing : list, finds_nothing ? 1 : count);
}

static ulong sign_init(ulong session, mechanism *given, ulong key) {
    mechanism used = *given;
    if (is("policy")) return NOT_PERMITTED;
    if (used.type == CKM_EDDSA && (is("luna") || is("fips"))) return MECHANISM_INVALID;
    if (used.type == LUNA_EDDSA && is("luna")) used.type = CKM_EDDSA;
    return ((ulong(*)(ulong, mechanism *, ulong))soft->at[SIGN_INIT])(session, &used, key);
}

ulong C_GetFunctionList(functions **list) {
    ulong (*of_softhsm)(functions **) = dlsym(dlopen(SOFTHSM, RTLD_NOW), "C_GetFunctionList");
    ulong result = of_softhsm(&soft);
    own = *soft;
    own.at[TOKEN_INFO] = get_token_info;
    own.at[MECHANISMS] = get_mechanisms;
    own.at[LOGIN] = login;
    own.at[ATTRIBUTES] = get_attributes;
    own.at[FIND_INIT] = find_init;
    own.at[SIGN_INIT] = sign_init;
    *list = &own;
    return result;
}
