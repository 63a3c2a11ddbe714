"""The commands `zkv import` and `zkv export`, for files and other databases.

Begin with `import_rows`, which has the options and chooses the kind of import. It imports rows itself, and calls
`import_documents` for collections and `import_server` for servers and RDB files. `zkv.files` and `zkv.moving` do the
work.
"""
