/* A FUSE file system whose flushes take a fixed time, as those of a cloud volume do. Unlike a preloaded library, it also slows
 * down programs in Go, which make their own system calls. It passes all other calls to a folder, and makes nothing durable.
 *
 * slow-disk BACKING_FOLDER FLUSH_MICROSECONDS MOUNT_POINT */
#define FUSE_USE_VERSION 31
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

typedef struct fuse_file_info File;

static int backing;
static useconds_t flush_microseconds;

/* FUSE passes paths that begin with a slash. */
static const char *relative(const char *path) { return path[1] ? path + 1 : "."; }

static int status(long result) { return result < 0 ? -errno : result; }

static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config) {
  /* The page cache keeps the files, as on a real disk. */
  connection->want &= ~FUSE_CAP_AUTO_INVAL_DATA;
  config->kernel_cache = 1;
  config->use_ino = 1;
  config->hard_remove = 1;
  config->nullpath_ok = 1;
  return nullptr;
}

/* The kernel also calls this after each write to a file that was opened with O_DSYNC. */
static int on_flush(const char *, int, File *) { return status(usleep(flush_microseconds)); }

static int on_getattr(const char *path, struct stat *result, File *file) {
  if (file) return status(fstat(file->fh, result));
  return status(fstatat(backing, relative(path), result, AT_SYMLINK_NOFOLLOW));
}

static int on_create(const char *path, mode_t mode, File *file) {
  int descriptor = openat(backing, relative(path), file->flags & ~O_DIRECT, mode);
  if (descriptor < 0) return -errno;
  file->fh = descriptor;
  return 0;
}

static int on_open(const char *path, File *file) { return on_create(path, 0, file); }

static int on_release(const char *, File *file) { return status(close(file->fh)); }

static int on_read(const char *, char *bytes, size_t length, off_t offset, File *file) {
  return status(pread(file->fh, bytes, length, offset));
}

static int on_write(const char *, const char *bytes, size_t length, off_t offset, File *file) {
  return status(pwrite(file->fh, bytes, length, offset));
}

static int on_truncate(const char *, off_t length, File *file) {
  return file ? status(ftruncate(file->fh, length)) : -ENOTSUP;
}

static int on_fallocate(const char *, int mode, off_t offset, off_t length, File *file) {
  return status(fallocate(file->fh, mode, offset, length));
}

static int on_mkdir(const char *path, mode_t mode) { return status(mkdirat(backing, relative(path), mode)); }

static int on_rmdir(const char *path) { return status(unlinkat(backing, relative(path), AT_REMOVEDIR)); }

static int on_unlink(const char *path) { return status(unlinkat(backing, relative(path), 0)); }

static int on_rename(const char *from, const char *to, unsigned flags) {
  return status(renameat2(backing, relative(from), backing, relative(to), flags));
}

static int on_link(const char *from, const char *to) {
  return status(linkat(backing, relative(from), backing, relative(to), 0));
}

/* A node opens its log through a link. FUSE would give a hard link a cache of its own, in which the file's size is out of date. */
static int on_symlink(const char *target, const char *path) { return status(symlinkat(target, backing, relative(path))); }

static int on_readlink(const char *path, char *target, size_t capacity) {
  ssize_t length = readlinkat(backing, relative(path), target, capacity - 1);
  if (length < 0) return -errno;
  target[length] = '\0';
  return 0;
}

static int on_chmod(const char *path, mode_t mode, File *file) {
  return status(file ? fchmod(file->fh, mode) : fchmodat(backing, relative(path), mode, 0));
}

static int on_statfs(const char *, struct statvfs *result) { return status(fstatvfs(backing, result)); }

static int on_readdir(const char *, void *list, fuse_fill_dir_t add, off_t, File *file, enum fuse_readdir_flags) {
  DIR *folder = fdopendir(openat(file->fh, ".", O_RDONLY));
  if (!folder) return -errno;
  for (struct dirent *entry; (entry = readdir(folder));) add(list, entry->d_name, nullptr, 0, 0);
  return status(closedir(folder));
}

static const struct fuse_operations operations = {
  .init = on_init,
  .fsync = on_flush,
  .fsyncdir = on_flush,
  .getattr = on_getattr,
  .create = on_create,
  .open = on_open,
  .opendir = on_open,
  .release = on_release,
  .releasedir = on_release,
  .read = on_read,
  .write = on_write,
  .truncate = on_truncate,
  .fallocate = on_fallocate,
  .mkdir = on_mkdir,
  .rmdir = on_rmdir,
  .unlink = on_unlink,
  .rename = on_rename,
  .link = on_link,
  .symlink = on_symlink,
  .readlink = on_readlink,
  .chmod = on_chmod,
  .statfs = on_statfs,
  .readdir = on_readdir,
};

int main(int count, char **arguments) {
  if (count != 4 || (backing = open(arguments[1], O_DIRECTORY)) < 0) {
    fputs("usage: slow-disk BACKING_FOLDER FLUSH_MICROSECONDS MOUNT_POINT\n", stderr);
    return 2;
  }
  flush_microseconds = atoi(arguments[2]);
  /* In the foreground, the process belongs to the benchmark, and Ctrl+C unmounts the folder. */
  char *options[] = {arguments[0], "-f", arguments[3]};
  return fuse_main(3, options, &operations, nullptr);
}
