// `navigator.clipboard` needs HTTPS, which a practice site on a local network lacks.
document.querySelector("#copy").addEventListener("click", ({ target }) => {
  document.querySelector("#link").select();
  target.textContent = document.execCommand("copy") ? "Copied" : "Copy it by hand";
});
